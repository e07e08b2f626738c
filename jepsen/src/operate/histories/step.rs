//! The steps as data and as text: a verb, nodes and words, such as `recover n2 bare`. They are
//! allowed in any order: one that has nothing to work on does nothing. The README says what each
//! means.

use crate::names::named;
use crate::operate::{self, text};
use std::fmt;
use std::str::FromStr;

/// The nodes that a step may name.
pub(super) const NODES: usize = 5;

named! {
    pub(super) enum Verb {
        Form = "form",
        Image = "image",
        Apart = "apart",
        Replica = "replica",
        Stray = "stray",
        Write = "write",
        Start = "start",
        Stop = "stop",
        Kill = "kill",
        Recover = "recover",
        Rival = "rival",
        Download = "download",
        Restore = "restore",
        AutoRestore = "auto-restore",
        Rehearse = "rehearse",
        Copy = "copy",
        PutBack = "put-back",
        Clone = "clone",
        Promote = "promote",
        CallOff = "call-off",
        Mistype = "mistype",
        Stranger = "stranger",
        Stage = "stage",
        Cut = "cut",
        Heal = "heal",
        Advice = "advice",
        Edge = "edge",
        Off = "off",
        On = "on",
        Late = "late",
        Linger = "linger",
        Follow = "follow",
        Adopt = "adopt",
    }
}

named! {
    pub(super) enum Word {
        Continuous = "continuous",
        DefaultIds = "default-ids",
        Expect = "expect",
        Written = "written",
        FirstWritten = "first-written",
        SameId = "same-id",
        Command = "command",
        Bare = "bare",
        Late = "late",
        File = "file",
        Unseen = "unseen",
        Earlier = "earlier",
        Trial = "trial",
        Cancelled = "cancelled",
        Together = "together",
        R1 = "r1",
        R2 = "r2",
        D1 = "d1",
        D2 = "d2",
        Relayed = "relayed",
        Reversed = "reversed",
        PerConnection = "per-connection",
        PerRequest = "per-request",
    }
}

impl Verb {
    fn needs_nodes(self) -> bool {
        use Verb::*;
        !matches!(self, Write | Download | Rehearse | CallOff | Stage | Heal | Advice)
            && !self.is_of_fleet()
    }

    pub(super) fn is_of_fleet(self) -> bool {
        use Verb::*;
        matches!(self, Edge | Off | On | Late | Linger | Follow | Adopt)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Step {
    pub(super) verb: Verb,
    pub(super) nodes: Vec<usize>,
    pub(super) words: Vec<Word>,
}

impl Step {
    pub(super) fn has(&self, word: Word) -> bool {
        self.words.contains(&word)
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.verb)?;
        if !self.nodes.is_empty() {
            write!(f, " {}", text::list(&self.nodes))?;
        }
        self.words.iter().try_for_each(|word| write!(f, " {word}"))
    }
}

impl FromStr for Step {
    type Err = String;

    fn from_str(text: &str) -> Result<Step, String> {
        let mut parts = text.split_whitespace();
        let verb: Verb = parts.next().unwrap_or_default().parse()?;
        let nodes = match verb.needs_nodes() {
            true => text::nodes(parts.next().unwrap_or_default(), NODES)?,
            false => Vec::new(),
        };
        Ok(Step { verb, nodes, words: parts.map(str::parse).collect::<Result<_, _>>()? })
    }
}

impl operate::Step for Step {
    type World = super::world::World;
    const OWN_FLAGS: &[&str] = &["auto-backup"];

    fn sequence(seed: u64) -> Vec<Step> {
        super::plan::sequence(seed)
    }
}
