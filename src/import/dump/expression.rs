//! Translates the expressions of checks, computed columns and unique indexes for SQLite.
//!
//! It knows only what has the same result there, and gives `None` for everything else. So each
//! value has a `Sort`: `/` divides only PostgreSQL's integers alike, and only times have the same
//! order everywhere, while that of texts depends on a locale.

use super::column_default::DefaultValue;
use super::destination::Target;
use super::engine::Engine;
use super::lexer::Kind;
use super::reader::Literal;
use super::schema::{Column, Table};
use super::time::{is_readable_time, zoned};
use super::tokens::Words;
use super::value::{Type, is_plain_text};
use ferrolite_sql::language::quote::{identifier, literal};
use std::collections::HashMap;

const TOKENS_MAX: usize = 10_000;
/// It bounds the stack here, and the depth of the expression in SQLite.
const DEPTH_MAX: usize = 50;
/// Words behind which a part of an expression may stay uncomputed.
const LAZY: [&str; 6] = ["case", "coalesce", "and", "or", "in", "any"];
/// Texts whose values can be equal in different spellings.
const NOT_SPELLED: [&str; 8] =
    ["json", "jsonb", "xml", "inet", "inet4", "inet6", "cidr", "macaddr"];

#[derive(Clone, Copy, PartialEq)]
enum Sort {
    Null,
    Boolean,
    Integer,
    /// With its digits behind the point, if they are known.
    Decimal(Option<u32>),
    Double,
    Text {
        ignores_case: bool,
    },
    /// With the digits of its seconds, which MySQL always writes.
    Time(Type, u32),
    /// It can only be tested for NULL.
    Other,
}

const TEXT: Sort = Sort::Text { ignores_case: false };
const FOLDED: Sort = Sort::Text { ignores_case: true };

impl Sort {
    fn is_number(self) -> bool {
        matches!(self, Sort::Boolean | Sort::Integer | Sort::Decimal(_) | Sort::Double)
    }

    fn is_text(self) -> bool {
        matches!(self, Sort::Text { .. })
    }

    fn scale(self) -> Option<u32> {
        match self {
            Sort::Boolean | Sort::Integer => Some(0),
            Sort::Decimal(scale) => scale,
            _ => None,
        }
    }

    /// What values of both sorts are together.
    fn with(self, other: Sort) -> Option<Sort> {
        Some(match (self, other) {
            (Sort::Other, _) | (_, Sort::Other) => return None,
            (Sort::Null, sort) | (sort, Sort::Null) => sort,
            _ if self == other => self,
            _ if !self.is_number() || !other.is_number() => return None,
            (Sort::Double, _) | (_, Sort::Double) => Sort::Double,
            (Sort::Decimal(_), _) | (_, Sort::Decimal(_)) => {
                Sort::Decimal(self.scale().zip(other.scale()).map(|(a, b)| a.max(b)))
            }
            _ => Sort::Integer,
        })
    }
}

#[derive(Clone)]
struct Term {
    sql: String,
    sort: Sort,
    /// A string without a cast, which takes the sort of what it meets.
    string: Option<String>,
    is_column: bool,
    /// All its values in the dump are such as `is_plain_text` accepts.
    is_plain: bool,
    depth: usize,
}

impl Term {
    fn new(sql: String, sort: Sort) -> Term {
        Term { sql, sort, string: None, is_column: false, is_plain: true, depth: 0 }
    }

    fn of(sql: String, sort: Sort, parts: &[Term]) -> Option<Term> {
        let depth = 1 + parts.iter().map(|part| part.depth).max()?;
        let is_plain = parts.iter().all(|part| part.is_plain);
        (depth < DEPTH_MAX).then(|| Term { is_plain, depth, ..Term::new(sql, sort) })
    }

    /// In SQLite, only a column has a collation by itself.
    fn collated(&self) -> String {
        let is_lost = self.sort == FOLDED && !self.is_column;
        format!("{}{}", self.sql, if is_lost { " COLLATE NOCASE" } else { "" })
    }
}

fn joined(terms: &[Term], separator: &str) -> String {
    terms.iter().map(|term| &*term.sql).collect::<Vec<_>>().join(separator)
}

/// Takes an operator, whose characters are tokens of their own.
fn eat_signs(words: &mut Words, signs: &str) -> bool {
    let mut rest = *words;
    let is_next = signs.bytes().all(|sign| rest.symbol(sign));
    *words = if is_next { rest } else { *words };
    is_next
}

fn operator(words: &mut Words, choices: &[&'static str]) -> Option<&'static str> {
    choices.iter().copied().find(|signs| eat_signs(words, signs))
}

/// The pattern of a `LIKE` for `GLOB`, which heeds case.
fn glob(pattern: &str) -> Option<String> {
    let mut glob = String::new();
    let mut rest = pattern.chars();
    while let Some(c) = rest.next() {
        match (c, if c == '\\' { rest.next()? } else { c }) {
            ('%', _) => glob.push('*'),
            ('_', _) => glob.push('?'),
            (_, c @ ('*' | '?' | '[')) => glob.extend(['[', c, ']']),
            (_, c) => glob.push(c),
        }
    }
    Some(glob)
}

pub struct Translator<'a> {
    engine: Engine,
    table: &'a Table,
    /// One for each column that an expression may name.
    targets: &'a [Option<Target>],
    types: &'a HashMap<String, Type>,
    depth: usize,
    /// The SQL changes or ignores case, which SQLite does only for A to Z.
    pub folds: bool,
    /// It does so for a text that has other characters, so its result may differ.
    pub is_weaker: bool,
    /// Checks that refuse a division by zero, which is NULL in SQLite. `None`: they cannot.
    pub guards: Option<Vec<String>>,
}

impl<'a> Translator<'a> {
    pub fn new(
        engine: Engine,
        table: &'a Table,
        targets: &'a [Option<Target>],
        types: &'a HashMap<String, Type>,
    ) -> Translator<'a> {
        Translator {
            engine,
            table,
            targets,
            types,
            depth: 0,
            folds: false,
            is_weaker: false,
            guards: None,
        }
    }

    /// In parentheses.
    pub fn condition(&mut self, words: Words) -> Option<String> {
        let term = self.whole(words).filter(|term| term.sort.is_number())?;
        Some(if term.sql.starts_with('(') { term.sql } else { format!("({})", term.sql) })
    }

    /// The expression of a computed column, if SQLite then stores the same value.
    pub fn value_of(&mut self, column: &Column, words: Words) -> Option<String> {
        // A float of 4 bytes is another number than the REAL with its digits.
        let is_single = |it: &Column| it.declared == Some(Type::Float) && !it.is_double();
        let may_divide = !words.0.iter().any(|token| {
            let named = self.table.position(token.text()).map(|at| &self.table.columns[at]);
            LAZY.iter().any(|word| token.is(word)) || named.is_some_and(is_single)
        });
        self.guards = (may_divide && self.engine == Engine::Postgres).then(Vec::new);
        let term = self.whole(words)?;
        let fits = match (self.sort_of(column)?, term.sort) {
            (Sort::Text { .. }, Sort::Text { .. }) => column.declared == Some(Type::Text),
            (Sort::Double, sort) => matches!(sort, Sort::Double | Sort::Integer),
            (Sort::Decimal(None), sort) => {
                column.declared == Some(Type::Decimal) && sort.scale().is_some()
            }
            (Sort::Decimal(Some(own)), Sort::Decimal(Some(scale))) if scale > own => {
                return rounded(&term.sql, scale, own, size(column, 0)?);
            }
            (own, sort) if own.is_number() => {
                sort.scale().is_some_and(|it| Some(it) <= own.scale())
            }
            (own, sort) => own == sort && own != Sort::Other,
        };
        fits.then_some(term.sql)
    }

    /// An item in the list of an index.
    pub fn key(&mut self, mut words: Words) -> Option<String> {
        let mut rest = words;
        let name = rest.identifier().filter(|_| self.engine == Engine::Mysql);
        let term = match name.and_then(|name| self.column(&name)).zip(rest.group()) {
            // MySQL can index the first characters of a column.
            Some((column, mut length)) => {
                words = rest;
                let sql = format!("substr({}, 1, {})", column.sql, length.integer()?);
                Term::of(sql, column.sort, &[column])?
            }
            None => self.primary(&mut words)?,
        };
        if words.0.first().is_some_and(|class| class.text().ends_with("_ops")) {
            words.take();
        }
        let order = if words.eat_any(&["asc", "desc"]) == Some("desc") { " DESC" } else { "" };
        words.eat_any(&["nulls first", "nulls last"]);
        if term.sort == FOLDED {
            self.fold(&term);
        }
        let is_known = term.is_column || term.sort != Sort::Other;
        // SQLite takes a string for the name of a column here.
        let is_constant = term.depth == 0 && term.sql.starts_with('\'');
        (words.is_empty() && is_known && !is_constant).then(|| term.collated() + order)
    }

    fn fold(&mut self, term: &Term) {
        self.folds = true;
        self.is_weaker |= !term.is_plain;
    }

    fn whole(&mut self, mut words: Words) -> Option<Term> {
        self.depth += 1;
        let is_bounded = self.depth < DEPTH_MAX && words.0.len() < TOKENS_MAX;
        let term = if is_bounded { self.logic(&mut words, "or") } else { None };
        self.depth -= 1;
        term.filter(|_| words.is_empty())
    }

    fn logic(&mut self, words: &mut Words, word: &str) -> Option<Term> {
        let mut terms = Vec::new();
        while terms.is_empty() || terms.len() < DEPTH_MAX && words.eat(word) {
            terms.push(if word == "or" {
                self.logic(words, "and")?
            } else {
                self.negation(words)?
            });
        }
        if terms.len() == 1 {
            return terms.pop();
        }
        let sql = format!("({})", joined(&terms, &format!(" {} ", word.to_uppercase())));
        Term::of(sql, Sort::Boolean, &terms).filter(|_| terms.iter().all(|it| it.sort.is_number()))
    }

    fn negation(&mut self, words: &mut Words) -> Option<Term> {
        let is_negated = words.eat("not");
        let mut term = self.comparison(words)?;
        if let Some(test) = words.eat_any(&["is null", "is not null"]) {
            let sql = format!("({} {})", term.sql, test.to_uppercase());
            term = Term::of(sql, Sort::Boolean, &[term])?;
        }
        if let Some(test) = words.eat_any(&["is true", "is not true", "is false", "is not false"]) {
            // In SQLite, `true` may be the name of a column.
            let not = if test.contains("not") { "NOT " } else { "" };
            let sql = format!("((NOT {}) IS {not}{})", term.sql, u8::from(test.ends_with("false")));
            term = Term::of(sql, Sort::Boolean, &[term.sort.is_number().then_some(term)?])?;
        }
        if is_negated {
            let sql = format!("(NOT {})", term.sql);
            term = Term::of(sql, Sort::Boolean, &[term.sort.is_number().then_some(term)?])?;
        }
        Some(term)
    }

    fn comparison(&mut self, words: &mut Words) -> Option<Term> {
        let left = self.sum(words)?;
        let likes = ["~~*", "~~", "!~~*", "!~~"];
        let like = operator(words, &likes)
            .or_else(|| words.eat_any(&["like", "not like", "ilike", "not ilike"]));
        if let Some(like) = like {
            let pattern = self.sum(words)?;
            return self.like(left, like, &pattern);
        }
        let phrases =
            ["in", "not in", "between", "not between", "is distinct from", "is not distinct from"];
        let signs = operator(words, &["<=", ">=", "<>", "!=", "=", "<", ">"]);
        let Some(mut verb) = signs.or_else(|| words.eat_any(&phrases)) else { return Some(left) };
        let mut terms = vec![left];
        match (verb, signs.and_then(|_| words.eat_any(&["any", "all"]))) {
            ("=", Some("any")) | ("<>" | "!=", Some("all")) => {
                verb = if verb == "=" { "in" } else { "not in" };
                terms.extend(self.array(words.group()?)?);
            }
            (_, Some(_)) => return None,
            ("in" | "not in", _) => terms.extend(self.list(words.group()?)?),
            _ => terms.push(self.sum(words)?),
        }
        if verb.ends_with("between") {
            terms.push(words.eat("and").then(|| self.sum(words))??);
        }
        let sort = self.unify(&mut terms)?;
        let is_ordered = verb.ends_with("between") || matches!(verb, "<" | "<=" | ">" | ">=");
        if sort.is_text() && is_ordered {
            return None;
        }
        if sort == FOLDED && terms[1..].iter().any(|term| term.sql != "''") {
            terms.iter().for_each(|term| self.fold(term));
        }
        let right = match verb {
            "in" | "not in" => format!("({})", joined(&terms[1..], ", ")),
            _ => joined(&terms[1..], " AND "),
        };
        let sql = format!("({} {} {right})", terms[0].collated(), verb.to_uppercase());
        Term::of(sql, Sort::Boolean, &terms)
    }

    fn like(&mut self, text: Term, like: &str, pattern: &Term) -> Option<Term> {
        let mut glob = glob(pattern.string.as_ref().filter(|_| text.sort.is_text())?)?;
        let mut sql = text.sql.clone();
        let ignores_case = text.sort == FOLDED || like.ends_with('*') || like.ends_with("ilike");
        // A pattern such as `%@%` means the same for all letters.
        if ignores_case && glob.contains(char::is_alphabetic) {
            self.fold(&text);
            self.fold(pattern);
            (sql, glob) = (format!("lower({sql})"), glob.to_ascii_lowercase());
        }
        let not = if like.starts_with(['!', 'n']) { "NOT " } else { "" };
        Term::of(format!("({sql} {not}GLOB {})", literal(&glob)), Sort::Boolean, &[text])
    }

    /// The common sort of some terms, which the strings among them get.
    fn unify(&self, terms: &mut [Term]) -> Option<Sort> {
        let mut typed = terms.iter().filter(|term| term.string.is_none());
        let sort = typed.try_fold(Sort::Null, |sort, term| sort.with(term.sort))?;
        let has_string = terms.iter().any(|term| term.string.is_some());
        let of_strings = if self.engine == Engine::Mysql { FOLDED } else { TEXT };
        let sort = if sort == Sort::Null && has_string { of_strings } else { sort };
        for term in terms.iter_mut().filter(|term| term.string.is_some()) {
            *term = self.string_as(term, sort)?;
        }
        terms.iter().try_fold(sort, |sort, term| sort.with(term.sort))
    }

    fn string_as(&self, term: &Term, sort: Sort) -> Option<Term> {
        let text = term.string.as_ref()?;
        let of = match sort {
            // Whether they count depends on the type and the collation.
            Sort::Text { .. } if text.ends_with(' ') => return None,
            Sort::Text { .. } => return Some(Term { sort, string: None, ..term.clone() }),
            Sort::Boolean => Type::Boolean,
            Sort::Time(of, 0) => of,
            _ => return number(text).filter(|_| sort.is_number()),
        };
        let sql =
            DefaultValue::Constant(Literal::Text, text.clone().into()).sql(self.engine, of)?;
        let time = sql.trim_matches('\'').as_bytes();
        let is_read = match of {
            Type::Boolean => !sql.starts_with('\''),
            _ => is_readable_time(time) && zoned(time).is_some() == (of == Type::Instant),
        };
        is_read.then(|| Term::new(sql, sort))
    }

    fn list(&mut self, words: Words) -> Option<Vec<Term>> {
        words.list().map(|item| self.whole(item)).collect()
    }

    /// `ARRAY[...]`, perhaps in parentheses and with a cast to an array of texts.
    fn array(&mut self, mut words: Words) -> Option<Vec<Term>> {
        let mut inner = words.group().unwrap_or_else(|| words.until(|mut it| it.symbol(b':')));
        let is_cast =
            eat_signs(&mut words, "::") && words.eat("text") && eat_signs(&mut words, "[]");
        if !(inner.eat("array") && inner.symbol(b'[')) {
            return None;
        }
        let terms = self.list(inner.until(|mut rest| rest.symbol(b']')))?;
        let fits = !is_cast || terms.iter().all(|term| term.sort == TEXT);
        (fits && inner.0.len() == 1 && words.is_empty()).then_some(terms)
    }

    fn sum(&mut self, words: &mut Words) -> Option<Term> {
        let mut left = self.product(words)?;
        while let Some(sign) = operator(words, &["+", "-", "||"]) {
            let terms = [left, self.product(words)?];
            left = match sign {
                "||" if self.engine == Engine::Postgres => self.concatenation(&terms)?,
                "||" => return None,
                _ => self.arithmetic(sign, &terms)?,
            };
        }
        Some(left)
    }

    fn product(&mut self, words: &mut Words) -> Option<Term> {
        let mut left = self.factor(words)?;
        while let Some(sign) =
            operator(words, &["*", "/", "%"]).or_else(|| words.eat("mod").then_some("%"))
        {
            let terms = [left, self.factor(words)?];
            left = self.arithmetic(sign, &terms)?;
        }
        Some(left)
    }

    fn arithmetic(&mut self, sign: &str, terms: &[Term; 2]) -> Option<Term> {
        let [left, right] = terms;
        let sql = format!("({} {sign} {})", left.sql, right.sql);
        let sort = left.sort.with(right.sort).filter(|sort| sort.is_number())?;
        let scales = left.sort.scale().zip(right.sort.scale());
        match (sign, sort) {
            ("/", Sort::Double) => {
                self.guards.as_mut()?.push(format!("{} IS NULL OR {} <> 0", left.sql, right.sql));
                Term::of(format!("(CAST({} AS REAL) / {})", left.sql, right.sql), sort, terms)
            }
            // A division by zero is NULL in SQLite, and MySQL's `/` has a fraction.
            ("/" | "%", _) => {
                let is_alike = sort == Sort::Integer
                    && right.sql.parse::<u32>().is_ok_and(|divisor| divisor > 0)
                    && (sign == "%" || self.engine == Engine::Postgres);
                Term::of(sql, sort, terms).filter(|_| is_alike)
            }
            // Decimals are REALs here, in which 0.1 + 0.2 is not 0.3.
            (_, Sort::Decimal(_)) => {
                let scale = scales.map(|(a, b)| if sign == "*" { a + b } else { a.max(b) })?;
                Term::of(format!("round({sql}, {scale})"), Sort::Decimal(Some(scale)), terms)
                    .filter(|_| scale <= 8)
            }
            (_, Sort::Double) => Term::of(sql, sort, terms),
            _ => Term::of(sql, Sort::Integer, terms),
        }
    }

    fn concatenation(&self, terms: &[Term]) -> Option<Term> {
        let heeds_case = |term: &Term| term.sort == TEXT && term.string.is_none();
        let is_folded = self.engine == Engine::Mysql && !terms.iter().any(heeds_case);
        let are_texts = terms.iter().all(|term| term.sort.is_text() || term.sort == Sort::Integer);
        let sql = format!("({})", joined(terms, " || "));
        Term::of(sql, Sort::Text { ignores_case: is_folded }, terms)
            .filter(|_| are_texts && (2..DEPTH_MAX).contains(&terms.len()))
    }

    fn factor(&mut self, words: &mut Words) -> Option<Term> {
        let is_negative = words.symbol(b'-');
        let mut term = self.primary(words)?;
        while eat_signs(words, "::") {
            term = self.cast(term, words)?;
        }
        match is_negative {
            true if !term.sort.is_number() => None,
            true => Term::of(format!("(- {})", term.sql), term.sort, &[term]),
            false => Some(term),
        }
    }

    /// Only casts that change no value, as pg_dump writes them everywhere.
    fn cast(&self, mut term: Term, words: &mut Words) -> Option<Term> {
        let all = words.0;
        let name = words.path().pop()?;
        words.eat_any(&["varying", "precision", "with time zone", "without time zone"]);
        let declaration = Words(&all[..all.len() - words.0.len()]);
        let own = self.types.get(&name).copied();
        let to = own.or_else(|| Type::declared(self.engine, declaration))?;
        if let Some(text) = term.string.as_ref().filter(|_| to.is_number()) {
            term = number(text)?;
        }
        let sort = match to {
            _ if NOT_SPELLED.contains(&&*name) => return None,
            // `character` is one character.
            Type::Padded if name != "bpchar" => return None,
            Type::Text | Type::Padded => Sort::Text { ignores_case: name == "citext" },
            Type::Boolean => Sort::Boolean,
            Type::Integer => Sort::Integer,
            Type::Decimal if own.is_none() => Sort::Decimal(term.sort.scale()),
            Type::Float if name == "double" || name == "float8" => Sort::Double,
            Type::Date | Type::Timestamp | Type::Instant | Type::Time => Sort::Time(to, 0),
            _ => return None,
        };
        match (term.sort, sort) {
            (Sort::Null, _) => Some(term),
            (_, TEXT) if term.string.is_some() => Some(term),
            _ if term.string.is_some() => self.string_as(&term, sort),
            (from, _) if from == sort => Some(term),
            (FOLDED, TEXT) => Term::of(format!("({} COLLATE BINARY)", term.sql), sort, &[term]),
            (Sort::Integer, TEXT) => Term::of(format!("CAST({} AS TEXT)", term.sql), sort, &[term]),
            (Sort::Boolean | Sort::Integer, Sort::Integer | Sort::Decimal(_) | Sort::Double)
            | (Sort::Decimal(_), Sort::Double) => Some(Term { sort, ..term }),
            _ => None,
        }
    }

    fn primary(&mut self, words: &mut Words) -> Option<Term> {
        if let Some(group) = words.group() {
            return self.whole(group);
        }
        if let Some(token) = words.of_kind(Kind::Number) {
            return number(token.text());
        }
        // MySQL's `_utf8mb4'text'`.
        if matches!(words.0, [name, text, ..] if text.kind == Kind::Text && !name.is("_binary")
            && name.kind == Kind::Word && name.text().starts_with('_'))
        {
            words.take();
        }
        if let Some(text) = words.of_kind(Kind::Text).map(|token| token.text()) {
            let (string, is_plain) = (Some(text.to_owned()), is_plain_text(text.trim().as_bytes()));
            let term = Term { string, is_plain, ..Term::new(literal(text), TEXT) };
            return (!text.contains('\0')).then_some(term);
        }
        match words.eat_any(&["null", "true", "false", "case"]) {
            Some("null") => return Some(Term::new("NULL".to_owned(), Sort::Null)),
            Some("case") => return self.case(words),
            Some(word) => {
                return Some(Term::new(u8::from(word == "true").to_string(), Sort::Boolean));
            }
            None => {}
        }
        let name = words.identifier()?;
        match words.group() {
            Some(arguments) => self.call(&name.to_ascii_lowercase(), arguments),
            None => self.column(&name),
        }
    }

    /// What follows `CASE`. A nested one needs parentheses.
    fn case(&mut self, words: &mut Words) -> Option<Term> {
        let (mut conditions, mut results) = (Vec::new(), Vec::new());
        let ends = |rest: Words| ["when", "else", "end"].iter().any(|word| rest.starts(word));
        while words.eat("when") {
            let condition = self.whole(words.until(|rest| rest.starts("then")))?;
            conditions.push(Some(condition).filter(|it| it.sort.is_number() && words.eat("then"))?);
            results.push(self.whole(words.until(ends))?);
        }
        results.push(match words.eat("else") {
            true => self.whole(words.until(ends))?,
            false => Term::new("NULL".to_owned(), Sort::Null),
        });
        let sort =
            self.unify(&mut results).filter(|_| words.eat("end") && !conditions.is_empty())?;
        let branches = conditions.iter().zip(&results);
        let branches = branches.map(|(when, then)| format!("WHEN {} THEN {} ", when.sql, then.sql));
        let sql = format!("(CASE {}ELSE {} END)", String::from_iter(branches), results.last()?.sql);
        Term::of(sql, sort, &[conditions, results].concat())
    }

    fn call(&mut self, name: &str, mut arguments: Words) -> Option<Term> {
        let is_mysql = self.engine == Engine::Mysql;
        if name == "trim" {
            arguments.eat("both from");
        }
        let mut terms = self.list(arguments).filter(|terms| terms.len() < DEPTH_MAX)?;
        let first = terms.first()?.sort;
        let is_of_text = terms.len() == 1 && first.is_text();
        let text = if is_mysql { first } else { TEXT };
        let (name, sort) = match name {
            "lower" | "lcase" | "upper" | "ucase" if is_of_text => {
                self.fold(&terms[0]);
                (if name.starts_with('l') { "lower" } else { "upper" }, text)
            }
            "trim" | "btrim" if is_of_text => ("trim", text),
            "ltrim" | "rtrim" if is_of_text => (name, text),
            "char_length" | "character_length" if is_of_text => ("length", Sort::Integer),
            "length" if is_of_text && !is_mysql => ("length", Sort::Integer),
            "length" | "octet_length" if is_of_text => {
                // The bytes of other letters depend on the encoding.
                self.is_weaker |= !terms[0].is_plain;
                let sql = format!("length(CAST({} AS BLOB))", terms[0].sql);
                return Term::of(sql, Sort::Integer, &terms);
            }
            "json_valid" if is_of_text => (name, Sort::Boolean),
            "abs" if terms.len() == 1 && first.is_number() => (name, first),
            "coalesce" | "ifnull" if terms.len() > 1 => ("coalesce", self.unify(&mut terms)?),
            "nullif" if terms.len() == 2 && first.is_number() => (name, self.unify(&mut terms)?),
            "concat" if is_mysql => return self.concatenation(&terms),
            "num_nonnulls" | "num_nulls" => {
                let test = if name == "num_nulls" { " IS NULL)" } else { " IS NOT NULL)" };
                let sql = format!("(({}{test})", joined(&terms, &format!("{test} + (")));
                return Term::of(sql, Sort::Integer, &terms);
            }
            _ => return None,
        };
        Term::of(format!("{name}({})", joined(&terms, ", ")), sort, &terms)
    }

    fn column(&self, name: &str) -> Option<Term> {
        let at = self.table.position(name)?;
        let (column, target) = (&self.table.columns[at], self.targets.get(at)?.as_ref()?);
        // A column of numbers becomes TEXT if one of them has too many digits.
        let is_as_declared =
            column.declared == Some(target.conversion) && !column.seen.bad_times.any();
        let sort = self.sort_of(column).filter(|_| is_as_declared).unwrap_or(Sort::Other);
        let is_plain = match target.computed {
            Some(_) => self.table.columns.iter().all(|it| !it.seen.unplain.any()),
            None => !column.seen.unplain.any(),
        };
        Some(Term { is_column: true, is_plain, ..Term::new(identifier(&target.name), sort) })
    }

    fn sort_of(&self, column: &Column) -> Option<Sort> {
        let size = |at: usize| size(column, at);
        let is_mysql = self.engine == Engine::Mysql;
        Some(match column.declared? {
            _ if NOT_SPELLED.contains(&&*column.type_name.to_ascii_lowercase()) => Sort::Other,
            Type::Boolean => Sort::Boolean,
            Type::Integer | Type::Year | Type::Bits => Sort::Integer,
            Type::Fixed => Sort::Decimal(size(1).filter(|scale| *scale < 100)),
            Type::Decimal => {
                Sort::Decimal((is_mysql || column.type_name.contains('(')).then_some(0))
            }
            Type::Float if column.is_double() => Sort::Double,
            // It can be compared, but its arithmetic has fewer digits.
            Type::Float => Sort::Decimal(None),
            Type::Text | Type::Padded | Type::Choice => {
                Sort::Text { ignores_case: column.ignores_case }
            }
            // MySQL's TIME is also a duration.
            Type::Time if is_mysql => Sort::Other,
            of if of.is_time() => Sort::Time(of, size(0).filter(|_| is_mysql).unwrap_or(0)),
            _ => Sort::Other,
        })
    }
}

/// One of the numbers in a type such as `numeric(10,2)`.
fn size(column: &Column, at: usize) -> Option<u32> {
    let sizes = column.type_name.split(['(', ')']).nth(1)?;
    sizes.split(',').nth(at)?.trim().parse().ok()
}

/// Rounds from `scale` decimals to `own`, with halves away from zero. It goes by way of a whole
/// number, since the REAL 0.575 is less than that. `None`: a REAL has too few digits for this.
fn rounded(sql: &str, scale: u32, own: u32, precision: u32) -> Option<String> {
    let surplus = scale - own;
    (precision.saturating_add(surplus) <= f64::DIGITS)
        .then(|| format!("(round(round({sql} * 1e{scale}) / 1e{surplus}) / 1e{own})"))
}

/// A number that a REAL or an INTEGER keeps.
fn number(text: &str) -> Option<Term> {
    let digits = text.strip_prefix('-').unwrap_or(text);
    let sort = match digits.split_once('.') {
        None => text.parse::<i64>().ok().map(|_| Sort::Integer)?,
        Some((_, fraction)) => Sort::Decimal(Some(fraction.len() as u32)),
    };
    let is_exact = sort == Sort::Integer || digits.len() <= 16 && text.parse::<f64>().is_ok();
    let is_plain = digits.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    (is_exact && is_plain).then(|| Term::new(text.to_owned(), sort))
}
