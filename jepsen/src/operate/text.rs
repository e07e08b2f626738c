//! Sequences as text: steps are separated by semicolons, and the nodes of a list by commas.

use super::Step;
use crate::names::name;

pub(crate) fn line<S: Step>(steps: &[S]) -> String {
    steps.iter().map(S::to_string).collect::<Vec<_>>().join("; ")
}

/// Fails with the first step that is not valid.
pub(crate) fn parse<S: Step>(line: &str) -> Result<Vec<S>, String> {
    let texts = line.split(';').map(str::trim).filter(|text| !text.is_empty());
    texts.map(|text| text.parse().map_err(|why| format!("step {text:?}: {why}"))).collect()
}

pub(super) fn list(nodes: &[usize]) -> String {
    nodes.iter().map(|at| name(*at)).collect::<Vec<_>>().join(",")
}

/// Parses the name of one of the first `count` nodes.
pub(super) fn node(word: &str, count: usize) -> Result<usize, String> {
    let found = (0..count).find(|at| name(*at) == word);
    found.ok_or_else(|| format!("{word:?}: the nodes are n1 to n{count}"))
}

pub(super) fn nodes(list: &str, count: usize) -> Result<Vec<usize>, String> {
    let mut nodes = Vec::new();
    for word in list.split(',') {
        match node(word, count)? {
            at if nodes.contains(&at) => return Err(format!("{word} is named twice")),
            at => nodes.push(at),
        }
    }
    Ok(nodes)
}

#[cfg(test)]
mod tests {
    use super::super::{histories, life, losses, members, memory, space, stops};
    use super::*;

    /// Checks the sequences of many seeds, and returns a checksum of their text.
    fn repeat<S: Step>(wrong: &[&str]) -> u64 {
        let mut checksum = 0u64;
        for steps in (0..3000).map(S::sequence) {
            let text = line(&steps);
            assert!(parse(&text) == Ok(steps), "{text}");
            checksum =
                text.bytes().fold(checksum, |sum, byte| (sum * 31 + u64::from(byte)) % (1 << 48));
        }
        wrong.iter().for_each(|text| assert!(parse::<S>(text).is_err(), "{text}"));
        checksum
    }

    #[test]
    fn seeds_keep_their_sequences_and_those_can_be_repeated_from_their_text() {
        let checksums = [
            repeat::<members::Step>(&["start", "dance n1", "lead n1", "start n9 alone"]),
            repeat::<life::Step>(&["clock soon"]),
            repeat::<histories::Step>(&[
                "recover",
                "recover n9",
                "recover n1,n1",
                "write n1",
                "form n1 soon",
            ]),
            repeat::<space::Step>(&["disk n1", "disk n8 8", "fill much", "fail n1 write"]),
            repeat::<stops::Step>(&["voters 0", "stop", "stop n1", "roll wait", "delay long"]),
            repeat::<losses::Step>(&["lose all", "wipe"]),
            repeat::<memory::Step>(&["voters", "read rows 1 by weak", "write rows 1M by weak"]),
        ];
        assert_eq!(
            checksums,
            [
                137183905440628,
                249348961003258,
                146126966419696,
                67741328885578,
                116653945498954,
                210091297680478,
                37290706199221
            ],
            "a plan has changed: so have the seeds that the README names"
        );
    }
}
