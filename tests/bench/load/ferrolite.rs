//! Ferrolite's two protocols over HTTP: rqlite's API, and Hrana, which has transactions.

use crate::client::{Conflict, Protocol, Rows, Socket, Value};
use crate::{Fallible, ensure, put};
use std::io::{BufRead, Read};

#[derive(Default)]
pub struct Ferrolite {
    is_hrana: bool,
    in_transaction: bool,
    baton: Option<String>,
    /// Each statement, and its form for SQLite.
    adapted: Vec<(&'static str, String)>,
    body: Vec<u8>,
    line: String,
}

fn between<'a>(text: &'a str, before: &str, after: &[char]) -> Option<&'a str> {
    text.split_once(before)?.1.split(after).next()
}

impl Ferrolite {
    pub fn new(is_hrana: bool) -> Self {
        Self { is_hrana, ..Self::default() }
    }

    fn statement(&mut self, sql: &'static str, values: &[Value]) {
        let at = self.adapted.iter().position(|known| known.0 == sql).unwrap_or_else(|| {
            self.adapted.push((sql, sql.replace('$', "?").replace(" FOR UPDATE", "")));
            self.adapted.len() - 1
        });
        let (sql, body) = (&self.adapted[at].1, &mut self.body);
        if self.is_hrana {
            put!(body, r#"{{"type":"execute","stmt":{{"sql":"{sql}","args":["#);
            for (at, value) in values.iter().enumerate() {
                body.extend((at > 0).then_some(b','));
                match value {
                    Value::Integer(n) => put!(body, r#"{{"type":"integer","value":"{n}"}}"#),
                    Value::Text(text) => put!(body, r#"{{"type":"text","value":"{text}"}}"#),
                }
            }
            body.extend(b"]}},");
        } else {
            put!(body, r#"["{sql}""#);
            for value in values {
                match value {
                    Value::Integer(number) => put!(body, ",{number}"),
                    Value::Text(text) => put!(body, r#","{text}""#),
                }
            }
            body.extend(b"],");
        }
    }

    fn line(&mut self, socket: &mut Socket) -> Fallible<&str> {
        self.line.clear();
        ensure!(socket.read_line(&mut self.line)? > 0, "the server has closed the connection");
        self.line.make_ascii_lowercase();
        Ok(self.line.trim_end())
    }

    /// Reads a response into the start of `bytes`. Returns whether its status is 200, and its size.
    fn response(&mut self, socket: &mut Socket, bytes: &mut Vec<u8>) -> Fallible<(bool, usize)> {
        let is_ok = self.line(socket)?.starts_with("http/1.1 200");
        let (mut length, mut end) = (None, 0);
        while let Some((name, value)) = self.line(socket)?.split_once(": ") {
            if name == "content-length" {
                length = Some(value.parse()?);
            }
        }
        loop {
            let part = match length {
                Some(length) => length,
                None => usize::from_str_radix(self.line(socket)?, 16)?,
            };
            bytes.resize(bytes.len().max(end + part), 0);
            socket.read_exact(&mut bytes[end..end + part])?;
            end += part;
            if length.is_some() || self.line(socket).map(|_| part == 0)? {
                return Ok((is_ok, end));
            }
        }
    }
}

/// Splits the JSON array of rows whose content begins at `at`. Returns where it ends.
fn split(text: &str, mut at: usize, cells: &mut Vec<std::ops::Range<usize>>) -> Option<[usize; 2]> {
    let (bytes, mut count, mut in_row) = (text.as_bytes(), 0, false);
    loop {
        let rest = bytes.get(at..)?;
        at += match rest.first()? {
            b']' if !in_row => return Some([at, count]),
            bracket @ (b'[' | b']') => {
                in_row = *bracket == b'[';
                count += usize::from(in_row);
                1
            }
            b',' | b'}' => 1,
            // Hrana wraps each value in an object.
            b'{' if rest.starts_with(br#"{"type":"null""#) => {
                cells.push(at..at);
                14
            }
            b'{' => text[at..].find(r#""value":"#)? + 8,
            b'"' => {
                let length = text[at + 1..].find('"')?;
                cells.push(at + 1..at + 1 + length);
                length + 2
            }
            first => {
                let length = rest.iter().position(|byte| b",]}".contains(byte))?;
                cells.push(at..if *first == b'n' { at } else { at + length });
                length
            }
        };
    }
}

impl Protocol for Ferrolite {
    fn encode(&mut self, statements: &[(&'static str, &[Value])], out: &mut Vec<u8>) {
        let first = statements[0].0;
        self.body.clear();
        match (self.is_hrana, self.baton.take()) {
            (true, Some(baton)) => put!(self.body, r#"{{"baton":"{baton}","requests":["#),
            (true, None) => put!(self.body, r#"{{"baton":null,"requests":["#),
            (false, _) => self.body.push(b'['),
        }
        for (sql, values) in statements {
            self.statement(sql, values);
        }
        self.body.pop();
        self.in_transaction |= first.starts_with("BEGIN");
        self.in_transaction &= !matches!(first, "COMMIT" | "ROLLBACK");
        let (path, end) = match (self.is_hrana, self.in_transaction) {
            (true, true) => ("/v2/pipeline", "]}"),
            (true, false) => ("/v2/pipeline", r#",{"type":"close"}]}"#),
            _ if statements.len() > 1 => ("/db/request?transaction", "]"),
            _ if first.starts_with("SELECT") => ("/db/query", "]"),
            _ => ("/db/execute", "]"),
        };
        self.body.extend(end.bytes());
        put!(out, "POST {path} HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n");
        put!(out, "Content-Length: {}\r\n\r\n", self.body.len());
        out.extend(&self.body);
    }

    fn receive(&mut self, socket: &mut Socket, rows: &mut Rows) -> Fallible<()> {
        let (is_ok, length) = self.response(socket, &mut rows.bytes)?;
        let text = str::from_utf8(&rows.bytes[..length])?;
        let (opening, changed) = match self.is_hrana {
            true => (r#""rows":["#, r#""affected_row_count":"#),
            false => (r#""values":["#, r#""rows_affected":"#),
        };
        let mut around = [text, ""];
        if let Some(at) = text.find(opening) {
            let [end, count] = split(text, at + opening.len(), &mut rows.cells).ok_or(text)?;
            (rows.count, around) = (count, [&text[..at], &text[end..]]);
        }
        if self.is_hrana {
            self.baton = between(text, r#""baton":""#, &['"']).map(str::to_string);
        }
        if !is_ok || around.iter().any(|part| part.contains(r#""error""#)) {
            // After a failed COMMIT, the stream is closed and ROLLBACK finds no transaction.
            return match ["SQLITE_BUSY", "no transaction is"].iter().any(|it| text.contains(it)) {
                true => Err(Conflict.into()),
                false => Err(text.into()),
            };
        }
        for rest in around.iter().flat_map(|part| part.split(changed).skip(1)) {
            rows.changed += rest.split([',', '}']).next().unwrap_or(rest).parse::<i64>()?;
        }
        Ok(())
    }
}
