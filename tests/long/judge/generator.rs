//! Makes a program from a seed and from the rules of `grammar.txt`.
//!
//! Each program has only some features, so that these meet each other often (swarm testing).
//! The campaign for full disks in `jepsen/` shares this file.

use super::Rng;
use super::program::{Call, Program, Route};
use std::collections::HashMap;
use std::sync::LazyLock;

/// The features, and the percentage of programs that have each.
const FEATURES: [(&str, u64); 11] = [
    ("ddl", 50),
    ("extremes", 25),
    ("maintenance", 40),
    ("mistakes", 50),
    ("pragmas", 50),
    ("random", 60),
    ("rollbacks", 40),
    ("rowids", 65),
    ("savepoints", 50),
    ("temporary", 40),
    ("virtual", 50),
];

/// Seeds take these in turn. The number shares no factor with that of the variants of a cluster.
pub const THEMES: [&str; 7] = ["plain", "plans", "fts3", "fts5", "rtree", "plain", "fts5"];

/// A program takes each of these routes directly and forwarded, in a random order.
const ROUTES: [Route; 16] = [
    Route::Execute,
    Route::Execute,
    Route::Execute,
    Route::Request,
    Route::Request,
    Route::AtomicExecute,
    Route::AtomicRequest,
    Route::Queue,
    Route::Load,
    Route::HranaStream,
    Route::HranaStream,
    Route::HranaBatch,
    Route::HranaSequence,
    Route::Transaction("immediate"),
    Route::Transaction("deferred"),
    Route::Transaction("concurrent"),
];

/// An alternative is listed as often as its weight says.
static RULES: LazyLock<HashMap<&str, Vec<&str>>> = LazyLock::new(|| {
    let (mut rules, mut name) = (HashMap::<_, Vec<_>>::new(), "");
    let lines = include_str!("grammar.txt").lines();
    for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let Some(text) = line.strip_prefix("    ") else {
            name = line;
            continue;
        };
        let weighted = text.split_once('*').and_then(|(n, rest)| Some((n.parse().ok()?, rest)));
        let (weight, text) = weighted.unwrap_or((1, text));
        rules.entry(name).or_default().extend(std::iter::repeat_n(text.trim(), weight));
    }
    rules
});

pub fn generate(seed: u64) -> Program {
    generate_padded(seed, 0)
}

/// The same program, with so many spaces after each text value.
pub fn generate_padded(seed: u64, padding: u64) -> Program {
    let mut rng = Rng::new(seed);
    let mut features: HashMap<_, _> =
        FEATURES.iter().map(|(name, share)| (*name, rng.below(100) < *share)).collect();
    let theme = THEMES[seed as usize % THEMES.len()];
    features.extend(THEMES.map(|name| (name, name == theme)));
    if !matches!(theme, "plain" | "plans") {
        features.insert("virtual", true);
    }
    Generator {
        rng,
        padding,
        features,
        item_rule: "item",
        bound: HashMap::new(),
        earlier: Vec::new(),
    }
    .program(seed)
}

struct Generator {
    rng: Rng,
    padding: u64,
    features: HashMap<&'static str, bool>,
    item_rule: &'static str,
    /// What each `{$rule}` stands for in the current item.
    bound: HashMap<&'static str, String>,
    /// Items are repeated, so that their statements come from caches.
    earlier: Vec<Vec<String>>,
}

impl Generator {
    fn program(mut self, seed: u64) -> Program {
        let omits_rowids = self.features["rowids"];
        // Without foreign keys, the first rows include orphans.
        let setup = [
            vec!["PRAGMA foreign_keys = OFF".to_owned(), "BEGIN".to_owned()],
            self.statements("setup"),
            vec!["COMMIT".to_owned()],
        ];
        let setup = setup.into_iter().flatten().map(|sql| vec![sql]).collect();
        let mut calls = vec![Call::plain(Route::Execute, setup)];
        let mut routes: Vec<_> = ROUTES.iter().flat_map(|it| [(*it, false), (*it, true)]).collect();
        while !routes.is_empty() {
            let (route, is_forwarded) = routes.swap_remove(self.index(routes.len()));
            let omits_transaction = route.is_atomic() && routes.len() % 2 == 0;
            calls.push(Call { is_forwarded, omits_transaction, ..self.call(route) });
            if self.one_in(if self.features["plain"] { 12 } else { 6 }) {
                calls.extend(self.short_calls());
            }
        }
        if omits_rowids {
            // Stock SQLite cannot predict what follows them, so little does.
            let last = calls.len() - 1;
            calls[..last].sort_by_key(Call::is_concurrent);
        }
        if self.features["plans"] {
            calls.push(Call::plain(Route::Execute, vec![self.statements("create_jobs")]));
            self.item_rule = "jobs_item";
            calls.extend(ROUTES.map(|route| self.call(route)));
        }
        Program { seed, calls, omits_rowids }
    }

    /// A call for each statement. The applier groups such entries, and they can fail as a whole.
    fn short_calls(&mut self) -> Vec<Call> {
        let route =
            [Route::Execute, Route::Execute, Route::Request, Route::HranaStream][self.index(4)];
        let call =
            |sql| Call { is_retried: !route.is_hrana(), ..Call::plain(route, vec![vec![sql]]) };
        self.statements("series").into_iter().map(call).collect()
    }

    fn call(&mut self, route: Route) -> Call {
        let is_transaction = matches!(route, Route::Transaction(_));
        let stops_early = route.is_atomic() || matches!(route, Route::Load | Route::HranaSequence);
        let mut statements = Vec::new();
        if !is_transaction && self.one_in(4) {
            statements.extend(self.statements("opening"));
        }
        for _ in 0..if stops_early { 1 } else { self.rng.between(1, 3) } {
            let is_block = !is_transaction && self.one_in(if route.is_atomic() { 10 } else { 2 });
            if is_block && route.is_hrana() && !self.features["rowids"] && self.one_in(3) {
                statements.push("BEGIN CONCURRENT".to_owned());
            } else if is_block {
                statements.extend(self.statements("begin"));
            }
            let most = if (is_block || is_transaction) && !stops_early { 10 } else { 3 };
            for _ in 0..self.rng.between(1, most) {
                statements.extend(self.item());
            }
            if is_block && route.is_hrana() && self.one_in(2) {
                statements.extend(self.statements("witness"));
            }
            if is_block {
                statements.extend(self.statements("end"));
            }
        }
        if is_transaction && !self.one_in(4) {
            statements.extend(self.statements("witness"));
        }
        let mut strings: Vec<Vec<String>> = Vec::new();
        for sql in statements {
            match strings.last_mut() {
                Some(string) if self.one_in(10) => string.push(sql),
                _ => strings.push(vec![sql]),
            }
        }
        Call {
            is_retried: !route.is_hrana() && route != Route::Queue && self.one_in(3),
            is_overtaken: (is_transaction || route == Route::HranaStream) && self.one_in(4),
            watch: self.one_in(10).then(|| self.statements("query").remove(0)),
            ..Call::plain(route, strings)
        }
    }

    fn item(&mut self) -> Vec<String> {
        let item = if !self.earlier.is_empty() && self.one_in(4) {
            let back = self.index(self.earlier.len().min(20));
            self.earlier[self.earlier.len() - 1 - back].clone()
        } else {
            self.statements(self.item_rule)
        };
        self.earlier.push(item.clone());
        item
    }

    fn statements(&mut self, rule: &'static str) -> Vec<String> {
        self.bound.clear();
        let tidy = |sql: &str| sql.split_ascii_whitespace().collect::<Vec<_>>().join(" ");
        self.expand(rule).split(";;").map(tidy).filter(|sql| !sql.is_empty()).collect()
    }

    fn expand(&mut self, rule: &'static str) -> String {
        if let Some(rule) = rule.strip_prefix('$') {
            let text = self.expand(rule);
            return self.bound.entry(rule).or_insert(text).clone();
        }
        let (mut text, mut rest) = (String::new(), self.alternative(rule));
        while let Some((before, after)) = rest.split_once('{') {
            let (inner, after) = after.split_once('}').expect("a closing brace");
            text = text + before + &self.expand(inner);
            rest = after;
        }
        match (rule, self.padding) {
            ("text", padding @ 1..) => format!("({text}{rest} || format('%{padding}s', ''))"),
            _ => text + rest,
        }
    }

    fn alternative(&mut self, rule: &str) -> &'static str {
        let alternatives = RULES.get(rule).unwrap_or_else(|| panic!("no rule {rule}"));
        loop {
            let text = alternatives[self.index(alternatives.len())];
            let Some(text) = text.strip_prefix('@') else { return text };
            let (feature, text) = text.split_once(' ').unwrap_or((text, ""));
            if self.features[feature.trim_start_matches('!')] != feature.starts_with('!') {
                return text;
            }
        }
    }

    fn index(&mut self, length: usize) -> usize {
        self.rng.below(length as u64) as usize
    }

    fn one_in(&mut self, times: u64) -> bool {
        self.rng.below(times) == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_always_gives_the_same_program() {
        assert_eq!(generate(7), generate(7));
        assert_ne!(generate(7), generate(8));
    }
}
