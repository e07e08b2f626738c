//! The kinds of sequences that `operate` plays: about the members of a cluster, about the life
//! around its log, and about two histories of one database.

use crate::operate::play::Played;
use crate::operate::world::{Ports, Setting};
use crate::{histories, life, operate};
use std::fmt::Display;
use std::path::Path;

/// A step of one kind of sequence.
pub(super) trait Subject: Clone + Display + Send + Sync {
    fn sequence(seed: u64) -> Vec<Self>;
    fn parse(text: &str) -> Result<Vec<Self>, String>;
    fn is_legal(steps: &[Self]) -> bool;
    fn play(steps: &[Self], setting: &Setting, dir: &Path, ports: &mut Ports) -> Played;
    fn shrink(steps: Vec<Self>, fails: impl FnMut(&[Self]) -> bool) -> Vec<Self>;
    /// Whether `steps` contain the steps of a known failure.
    fn contains(steps: &[Self], known: &[Self]) -> bool;

    fn line(steps: &[Self]) -> String {
        steps.iter().map(Self::to_string).collect::<Vec<_>>().join("; ")
    }
}

impl Subject for operate::step::Step {
    fn sequence(seed: u64) -> Vec<Self> {
        operate::plan::sequence(seed)
    }

    fn parse(text: &str) -> Result<Vec<Self>, String> {
        operate::step::parse(text)
    }

    fn is_legal(steps: &[Self]) -> bool {
        operate::model::Model::legal_part(steps) == steps
    }

    fn play(steps: &[Self], setting: &Setting, dir: &Path, ports: &mut Ports) -> Played {
        operate::play::play(steps, setting, dir, ports)
    }

    fn shrink(steps: Vec<Self>, fails: impl FnMut(&[Self]) -> bool) -> Vec<Self> {
        operate::shrink::shrink(steps, fails)
    }

    fn contains(steps: &[Self], known: &[Self]) -> bool {
        operate::shrink::contains(steps, known)
    }
}

impl Subject for life::step::Step {
    fn sequence(seed: u64) -> Vec<Self> {
        life::plan::sequence(seed)
    }

    fn parse(text: &str) -> Result<Vec<Self>, String> {
        life::step::parse(text)
    }

    fn is_legal(_: &[Self]) -> bool {
        true
    }

    fn play(steps: &[Self], setting: &Setting, dir: &Path, _: &mut Ports) -> Played {
        life::world::play(steps, setting, dir)
    }

    fn shrink(steps: Vec<Self>, fails: impl FnMut(&[Self]) -> bool) -> Vec<Self> {
        life::plan::shrink(steps, fails)
    }

    fn contains(steps: &[Self], known: &[Self]) -> bool {
        life::plan::contains(steps, known)
    }
}

impl Subject for histories::step::Step {
    fn sequence(seed: u64) -> Vec<Self> {
        histories::plan::sequence(seed)
    }

    fn parse(text: &str) -> Result<Vec<Self>, String> {
        histories::step::parse(text)
    }

    fn is_legal(_: &[Self]) -> bool {
        true
    }

    fn play(steps: &[Self], setting: &Setting, dir: &Path, _: &mut Ports) -> Played {
        histories::world::play(steps, setting, dir)
    }

    fn shrink(steps: Vec<Self>, fails: impl FnMut(&[Self]) -> bool) -> Vec<Self> {
        life::plan::shrink(steps, fails)
    }

    fn contains(steps: &[Self], known: &[Self]) -> bool {
        life::plan::contains(steps, known)
    }
}
