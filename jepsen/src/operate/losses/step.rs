//! The steps as data and as text, such as `lose forgetful auto`, and the sequence of a seed. They
//! are allowed in any order: one that has nothing to work on does nothing.

use crate::names::named;
use crate::operate::{self, dice::Dice};
use std::fmt;
use std::str::FromStr;

named! {
    pub(super) enum Verb {
        Form = "form",
        Write = "write",
        Restart = "restart",
        WipeFirst = "wipe-first",
        Rehearse = "rehearse",
        Lose = "lose",
    }
}

named! {
    pub(super) enum Word {
        Three = "three",
        Stamped = "stamped",
        Continuous = "continuous",
        Late = "late",
        Auto = "auto",
        Pinned = "pinned",
        Forgetful = "forgetful",
        Unjoined = "unjoined",
        Uneven = "uneven",
        Unbacked = "unbacked",
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Step {
    pub(super) verb: Verb,
    words: Vec<Word>,
}

impl Step {
    /// It gets one word of each list, or none where the dice choose `None`.
    fn draw(dice: &mut Dice, verb: Verb, choices: &[&[Option<Word>]]) -> Step {
        Step { verb, words: choices.iter().filter_map(|words| dice.pick(words)).collect() }
    }

    pub(super) fn has(&self, word: Word) -> bool {
        self.words.contains(&word)
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.verb)?;
        self.words.iter().try_for_each(|word| write!(f, " {word}"))
    }
}

impl FromStr for Step {
    type Err = String;

    fn from_str(text: &str) -> Result<Step, String> {
        let mut parts = text.split_whitespace();
        let verb = parts.next().unwrap_or_default().parse()?;
        Ok(Step { verb, words: parts.map(str::parse).collect::<Result<_, _>>()? })
    }
}

impl operate::Step for Step {
    type World = super::world::World;
    const OWN_FLAGS: &[&str] = &["auto-backup"];

    fn sequence(seed: u64) -> Vec<Step> {
        use Word::*;
        let dice = &mut Dice::new(seed);
        let kinds = [None, Some(Stamped), Some(Continuous)];
        let mut steps = vec![Step::draw(dice, Verb::Form, &[&[None, Some(Three)], &kinds])];
        let mistakes = [None, Some(Forgetful), Some(Unjoined), Some(Uneven), Some(Unbacked)];
        let remedies = [None, Some(Auto), Some(Pinned), Some(Pinned)];
        for _ in 0..dice.between(2, 3) {
            steps.push(match dice.below(8) {
                0 => Step::draw(dice, Verb::Restart, &[]),
                1 | 2 if steps[0].has(Three) => {
                    Step::draw(dice, Verb::WipeFirst, &[&[None, Some(Late)]])
                }
                1..=4 => Step::draw(dice, Verb::Rehearse, &[&[None, Some(Auto)]]),
                _ => Step::draw(dice, Verb::Lose, &[&mistakes, &remedies]),
            });
            if !dice.one_in(3) {
                steps.push(Step::draw(dice, Verb::Write, &[]));
            }
        }
        steps.push(Step::draw(dice, Verb::Lose, &[&mistakes, &remedies]));
        steps
    }

    fn simpler(&self) -> Vec<Step> {
        let without = |word: &Word| {
            let words = self.words.iter().copied().filter(|it| it != word).collect();
            Step { verb: self.verb, words }
        };
        self.words.iter().map(without).collect()
    }
}
