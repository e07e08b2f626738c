//! The steps as data and as text: a verb, nodes and words, such as `recover n2 bare`. They are
//! allowed in any order: one that has nothing to work on does nothing. Nodes are numbered from 0
//! here and from 1 in the text. The README says what each means.

use std::fmt;

/// The nodes that a step may name.
pub(super) const NODES: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verb {
    Form,
    Image,
    Apart,
    Replica,
    Stray,
    Write,
    Start,
    Stop,
    Kill,
    Recover,
    Rival,
    Download,
    Restore,
    AutoRestore,
    Rehearse,
    Copy,
    PutBack,
    Clone,
    Promote,
    CallOff,
    Mistype,
    Stranger,
    Stage,
    Cut,
    Heal,
    Advice,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Word {
    Continuous,
    DefaultIds,
    Expect,
    Written,
    FirstWritten,
    SameId,
    Command,
    Bare,
    Late,
    File,
    Unseen,
    Earlier,
    Trial,
    Cancelled,
    Together,
}

/// Each with whether it needs nodes.
const VERBS: [(&str, Verb, bool); 26] = [
    ("form", Verb::Form, true),
    ("image", Verb::Image, true),
    ("apart", Verb::Apart, true),
    ("replica", Verb::Replica, true),
    ("stray", Verb::Stray, true),
    ("write", Verb::Write, false),
    ("start", Verb::Start, true),
    ("stop", Verb::Stop, true),
    ("kill", Verb::Kill, true),
    ("recover", Verb::Recover, true),
    ("rival", Verb::Rival, true),
    ("download", Verb::Download, false),
    ("restore", Verb::Restore, true),
    ("auto-restore", Verb::AutoRestore, true),
    ("rehearse", Verb::Rehearse, false),
    ("copy", Verb::Copy, true),
    ("put-back", Verb::PutBack, true),
    ("clone", Verb::Clone, true),
    ("promote", Verb::Promote, true),
    ("call-off", Verb::CallOff, false),
    ("mistype", Verb::Mistype, true),
    ("stranger", Verb::Stranger, true),
    ("stage", Verb::Stage, false),
    ("cut", Verb::Cut, true),
    ("heal", Verb::Heal, false),
    ("advice", Verb::Advice, false),
];

const WORDS: [(&str, Word); 15] = [
    ("continuous", Word::Continuous),
    ("default-ids", Word::DefaultIds),
    ("expect", Word::Expect),
    ("written", Word::Written),
    ("first-written", Word::FirstWritten),
    ("same-id", Word::SameId),
    ("command", Word::Command),
    ("bare", Word::Bare),
    ("late", Word::Late),
    ("file", Word::File),
    ("unseen", Word::Unseen),
    ("earlier", Word::Earlier),
    ("trial", Word::Trial),
    ("cancelled", Word::Cancelled),
    ("together", Word::Together),
];

#[derive(Clone, Debug, PartialEq, Eq)]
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

pub(super) fn name(at: usize) -> String {
    format!("n{}", at + 1)
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(VERBS.iter().find(|(_, verb, _)| *verb == self.verb).ok_or(fmt::Error)?.0)?;
        for (n, at) in self.nodes.iter().enumerate() {
            write!(f, "{}{}", if n == 0 { ' ' } else { ',' }, name(*at))?;
        }
        self.words.iter().try_for_each(|word| {
            write!(f, " {}", WORDS.iter().find(|(_, known)| known == word).ok_or(fmt::Error)?.0)
        })
    }
}

fn step(text: &str) -> Option<Step> {
    let mut parts = text.split_whitespace();
    let first = parts.next()?;
    let (_, verb, has_nodes) = *VERBS.iter().find(|(name, _, _)| *name == first)?;
    let mut nodes = Vec::new();
    if has_nodes {
        for part in parts.next()?.split(',') {
            nodes.push((0..NODES).find(|at| name(*at) == part && !nodes.contains(at))?);
        }
    }
    let word = |part| WORDS.iter().find(|(name, _)| *name == part).map(|(_, word)| *word);
    Some(Step { verb, nodes, words: parts.map(word).collect::<Option<_>>()? })
}

pub(crate) fn parse(text: &str) -> Result<Vec<Step>, String> {
    let parts = text.split(';').map(str::trim).filter(|text| !text.is_empty());
    parts.map(|text| step(text).ok_or_else(|| format!("step {text:?}: not understood"))).collect()
}
