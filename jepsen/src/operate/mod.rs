//! Random sequences of what operators do, on real processes.
//!
//! The framework makes a sequence from a seed with [`dice`], writes and reads it as [`text`], runs
//! it ([`play`]), and finds the fewest steps that still fail ([`shrink`]). Each of [`members`],
//! [`life`], [`histories`], [`losses`], [`memory`], [`space`] and [`stops`] gives it a kind of
//! [`Step`], and a [`World`] that carries those out and judges the result.

mod dice;
pub(crate) mod histories;
pub(crate) mod life;
pub(crate) mod losses;
pub(crate) mod members;
pub(crate) mod memory;
pub(crate) mod play;
pub(crate) mod shrink;
pub(crate) mod space;
pub(crate) mod stops;
pub(crate) mod text;

use play::Site;
use std::fmt::{self, Display};
use std::hash::Hash;
use std::rc::Rc;
use std::str::FromStr;

/// A step of one kind of sequence. By default, steps are allowed in any order.
pub(crate) trait Step:
    Clone + Eq + Hash + Display + FromStr<Err = String> + Send + Sync
{
    type World: World<Self>;

    /// The beginnings of the names of flags that the steps control, and the drawn settings do not.
    const OWN_FLAGS: &[&str];

    /// Whether the world gives some nodes the program of `--old`.
    const MIXES_PROGRAMS: bool = false;

    /// The steps for a seed. CI and the README name seeds, so they must keep their sequences.
    fn sequence(seed: u64) -> Vec<Self>;

    /// The steps without those that are not allowed where they stand.
    fn legal_part(steps: &[Self]) -> Vec<Self> {
        steps.to_vec()
    }

    /// Whether a failure of these allowed steps would be a bug.
    fn must_pass(_steps: &[Self]) -> bool {
        true
    }

    /// Simpler forms of the step, which are tried in a sequence that has failed.
    fn simpler(&self) -> Vec<Self> {
        Vec::new()
    }

    /// What counts when two failures are compared: the kind of the step, and those of its nodes
    /// that may have other numbers.
    fn outline(&self) -> Outline {
        (self.to_string(), Vec::new())
    }
}

type Outline = (String, Vec<usize>);

/// The processes of one sequence, and what is expected of them. It belongs to one thread. Dropping
/// it kills all processes.
pub(crate) trait World<S>: Sized {
    fn new(site: Rc<Site>, steps: &[S]) -> Result<Self, Failure>;

    /// Carries out a step, and checks the result.
    fn take(&mut self, step: &S, next: Option<&S>) -> Result<(), Failure>;

    /// The checks after the last step.
    fn finish(&mut self) -> Result<(), Failure> {
        Ok(())
    }

    /// How many writes were acknowledged.
    fn writes(&self) -> usize;

    /// What the script says after a step.
    fn state(&self) -> String;
}

/// What went wrong in a step or in the check after it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    /// While steps are left out, failures of the same kind count as the same.
    pub(crate) kind: &'static str,
    pub(crate) text: String,
}

impl Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.kind, self.text)
    }
}

fn failure<T>(kind: &'static str, text: impl Into<String>) -> Result<T, Failure> {
    Err(Failure { kind, text: text.into() })
}

/// For `map_err`: the error becomes the text of a failure.
fn because<E: Display>(kind: &'static str) -> impl Fn(E) -> Failure {
    move |error| Failure { kind, text: error.to_string() }
}
