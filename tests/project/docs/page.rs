//! Finds the examples in the text of a page.

pub struct Example {
    /// The line of the page where the command begins, from 1.
    pub line: usize,
    pub command: String,
    /// What it must print; `None` if it need only succeed.
    pub expected: Option<String>,
    pub notes: Notes,
}

/// What the comments before a block say.
#[derive(Clone, Default)]
pub struct Notes {
    pub varying: Vec<String>,
    pub is_eventual: bool,
    is_skipped: bool,
}

impl Example {
    pub fn starts_a_node(&self) -> bool {
        self.command.starts_with("ferrolite serve")
    }
}

/// The examples of a page in their order. An error names the line.
pub fn examples(text: &str) -> Result<Vec<Example>, String> {
    let mut found = Vec::new();
    let mut lines = (1..).zip(text.lines());
    let mut notes = Notes::default();
    while let Some((start, line)) = lines.next() {
        let Some(language) = line.trim_start().strip_prefix("```") else {
            match &Vec::from_iter(line.split_whitespace())[..] {
                [] => {}
                ["<!--", "not", "run:", ..] => notes.is_skipped = true,
                ["<!--", "eventually", "-->"] => notes.is_eventual = true,
                ["<!--", "varies:", words @ .., "-->"] => {
                    notes.varying.extend(words.iter().map(|word| (*word).to_owned()));
                }
                _ => notes = Notes::default(),
            }
            continue;
        };
        // A block in a list is indented.
        let indent = &line[..line.len() - line.trim_start().len()];
        let block: Vec<(usize, &str)> = lines
            .by_ref()
            .take_while(|(_, line)| line.trim_start() != "```")
            .map(|(number, line)| (number, line.strip_prefix(indent).unwrap_or(line)))
            .collect();
        let notes = std::mem::take(&mut notes);
        if notes.is_skipped {
            continue;
        }
        if language == "sh" {
            found.extend(commands(&block, &notes)?);
        } else if block.iter().any(|(_, line)| line.starts_with("$ ")) {
            return Err(format!("{start}: a block with commands has the language `sh`"));
        }
    }
    Ok(found)
}

fn commands(block: &[(usize, &str)], notes: &Notes) -> Result<Vec<Example>, String> {
    let is_transcript = block.iter().any(|(_, line)| line.starts_with("$ "));
    let mut found: Vec<Example> = Vec::new();
    let mut lines = block.iter();
    while let Some(&(line, text)) = lines.next() {
        let command = if is_transcript { text.strip_prefix("$ ") } else { Some(text) };
        let Some(command) = command else {
            if let Some(Example { expected: Some(expected), .. }) = found.last_mut() {
                expected.extend([text, "\n"]);
            }
            continue;
        };
        if command.trim().is_empty() || command.starts_with('#') {
            continue;
        }
        if found.last().is_some_and(|last| last.starts_a_node() && !last.command.ends_with('&')) {
            return Err(format!("{line}: the node above needs `&`, or this line never runs"));
        }
        // The first command of the README builds the server, which has been done.
        let mut text = command.replace("cargo run --release -- ", "ferrolite ");
        let command = loop {
            if let Some(command) = complete(&text) {
                break command.to_owned();
            }
            let (_, next) = lines.next().ok_or(format!("{line}: the command has no end"))?;
            text.extend(["\n", next]);
        };
        let expected = is_transcript.then(String::new);
        found.push(Example { line, command, expected, notes: notes.clone() });
    }
    Ok(found)
}

/// The command without its comment, or `None` if it continues on the next line.
fn complete(text: &str) -> Option<&str> {
    let mut quote = None;
    let mut chars = text.char_indices();
    while let Some((at, char)) = chars.next() {
        match (quote, char) {
            (None | Some('"'), '\\') => _ = chars.next()?,
            (None, '\'' | '"') => quote = Some(char),
            (None, ' ') if text[at..].starts_with(" #") => return Some(text[..at].trim_end()),
            (None, ' ') if text[at..].starts_with(" <<") && !text[at..].starts_with(" <<<") => {
                let end = text[at + 3..].split_whitespace().next()?.trim_matches(['\'', '"']);
                return (text.lines().last() == Some(end)).then_some(text);
            }
            _ if quote == Some(char) => quote = None,
            _ => {}
        }
    }
    quote.is_none().then_some(text)
}

#[test]
fn commands_are_read_with_their_output_and_notes() {
    let page = "<!-- varies: 7 -->\n```sh\n$ echo 'a\nb'\na\n$ echo \"it's\" # it's\n```\n\
                <!-- not run: no network -->\n\n```sh\ncurl x\n```\n\
                ```sh\n# comment\nfalse \\\n  --x\ncat <<'EOF'\n'\nEOF\n```\n";
    let found = examples(page).expect("the page is right");
    let commands = Vec::from_iter(found.iter().map(|it| (it.line, it.command.as_str())));
    assert_eq!(commands[..2], [(3, "echo 'a\nb'"), (6, "echo \"it's\"")]);
    assert_eq!(commands[2..], [(15, "false \\\n  --x"), (17, "cat <<'EOF'\n'\nEOF")]);
    assert_eq!(found[0].expected.as_deref(), Some("a\n"));
    assert_eq!(found[1].notes.varying, ["7"]);
    assert!(found[2].expected.is_none() && found[2].notes.varying.is_empty());
}

#[test]
fn blocks_that_cannot_be_pasted_or_would_not_be_played_are_refused() {
    assert!(examples("```\n$ true\n```\n").is_err());
    assert!(examples("```sh\necho 'a\n```\n").is_err());
    assert!(examples("```sh\nferrolite serve a\ntrue\n```\n").is_err());
    assert!(examples("```sh\nferrolite serve a & # one\nferrolite serve b\n```\n").is_ok());
}
