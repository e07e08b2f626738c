//! Indents JSON by four spaces per level, for the parameter `pretty`.
//!
//! The JSON may come in pieces, which may end anywhere. The state is `Copy`, so that the encoder of
//! results can store it, and restore it when it drops a part of its output.

const INDENT: &[u8; 64] = &[b' '; 64];
const SPACES_PER_LEVEL: usize = 4;

/// The state after the last piece.
#[derive(Clone, Copy, Debug, Default)]
pub struct Indenter {
    depth: usize,
    in_string: bool,
    /// The last byte was a backslash in a string.
    escaped: bool,
    /// An array or object has begun and is still empty. If it stays empty, it gets no new line.
    opened: bool,
}

impl Indenter {
    /// Indents the next piece and appends it to `out`. The JSON must be valid and have no spaces
    /// outside of strings.
    pub fn feed(&mut self, piece: &[u8], out: &mut Vec<u8>) {
        let mut at = 0;
        while let Some(&byte) = piece.get(at) {
            if self.in_string {
                at += self.feed_string(&piece[at..], out);
                continue;
            }
            match byte {
                b'{' | b'[' => {
                    self.begin_item(out);
                    out.push(byte);
                    self.depth += 1;
                    self.opened = true;
                }
                b'}' | b']' => {
                    self.depth = self.depth.saturating_sub(1);
                    if !std::mem::take(&mut self.opened) {
                        self.new_line(out);
                    }
                    out.push(byte);
                }
                b',' => {
                    out.push(b',');
                    self.new_line(out);
                }
                b':' => out.extend_from_slice(b": "),
                _ => {
                    self.begin_item(out);
                    self.in_string = byte == b'"';
                    out.push(byte);
                }
            }
            at += 1;
        }
    }

    /// Copies bytes up to the end of the string or of the piece, and returns their number. It may
    /// stop earlier, after a backslash.
    fn feed_string(&mut self, piece: &[u8], out: &mut Vec<u8>) -> usize {
        if std::mem::take(&mut self.escaped) {
            out.push(piece[0]);
            return 1;
        }
        let len = match memchr::memchr2(b'"', b'\\', piece) {
            Some(at) => {
                self.escaped = piece[at] == b'\\';
                self.in_string = self.escaped;
                at + 1
            }
            None => piece.len(),
        };
        out.extend_from_slice(&piece[..len]);
        len
    }

    fn begin_item(&mut self, out: &mut Vec<u8>) {
        if std::mem::take(&mut self.opened) {
            self.new_line(out);
        }
    }

    fn new_line(&self, out: &mut Vec<u8>) {
        out.push(b'\n');
        let mut spaces = self.depth * SPACES_PER_LEVEL;
        while spaces > 0 {
            let piece = spaces.min(INDENT.len());
            out.extend_from_slice(&INDENT[..piece]);
            spaces -= piece;
        }
    }
}

/// Indents a complete document.
pub fn indent(compact: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(compact.len() * 2);
    Indenter::default().feed(compact, &mut out);
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_item_has_its_own_line_and_empty_containers_have_none() {
        for (compact, pretty) in [
            ("{}", "{}"),
            ("[]", "[]"),
            ("1", "1"),
            (r#"{"results":[]}"#, "{\n    \"results\": []\n}"),
            (r#"{"results":[{}]}"#, "{\n    \"results\": [\n        {}\n    ]\n}"),
            (r#"[1,-2.5e+21,null,true]"#, "[\n    1,\n    -2.5e+21,\n    null,\n    true\n]"),
            (
                r#"{"a":{"b":[[]]},"c":""}"#,
                "{\n    \"a\": {\n        \"b\": [\n            []\n        ]\n    },\n    \"c\": \"\"\n}",
            ),
            (r#"["{\"[,:]\\"]"#, "[\n    \"{\\\"[,:]\\\\\"\n]"),
        ] {
            assert_eq!(String::from_utf8(indent(compact.as_bytes())).expect("UTF-8"), pretty);
        }
    }

    #[test]
    fn the_result_does_not_depend_on_the_size_of_the_pieces() {
        let compact = r#"{"k\"":[{},[],"a\\","\u003c",[1,[2,"x"]],{"y":null}],"z":-0}"#.as_bytes();
        let whole = indent(compact);
        for size in 1..compact.len() {
            let (mut out, mut indenter) = (Vec::new(), Indenter::default());
            compact.chunks(size).for_each(|piece| indenter.feed(piece, &mut out));
            assert_eq!(out, whole);
        }
    }
}
