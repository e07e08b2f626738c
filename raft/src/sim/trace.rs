//! Records what happened in a run: always as a hash, and as text on request.

use super::random::{mix, mix_bytes};
use crate::lease::round_number;
use crate::{Envelope, Message};
use std::io::Write;

/// The hash covers every delivered message, every start and every fault, each with its time.
#[derive(Debug)]
pub(super) struct Trace {
    hash: u64,
    print: bool,
    /// The delivered messages as text, each with its time, if a script wants them.
    pub(super) messages: Option<Vec<(u64, String)>>,
}

impl Trace {
    pub(super) fn new(print: bool) -> Trace {
        Trace { hash: 0, print, messages: None }
    }

    pub(super) fn hash(&self) -> u64 {
        self.hash
    }

    pub(super) fn packet(&mut self, now_us: u64, from: usize, to: usize, bytes: &[u8]) {
        self.hash = mix_bytes(mix(self.hash, now_us), bytes);
        let text = || {
            let text = crate::wire::decode(bytes).map_or_else(|e| e.to_string(), |e| describe(&e));
            format!("n{from} > n{to}  {text}")
        };
        if self.print {
            say(&format!("{now_us:>10} {}", text()));
        }
        if let Some(messages) = &mut self.messages {
            messages.push((now_us, text()));
        }
    }

    pub(super) fn note(&mut self, now_us: u64, what: impl FnOnce() -> String) {
        let text = what();
        self.hash = mix_bytes(mix(self.hash, now_us), text.as_bytes());
        if self.print {
            say(&format!("{now_us:>10} {text}"));
        }
    }
}

/// Writes to standard output. Errors are ignored.
pub(super) fn say(text: &str) {
    let _ = writeln!(std::io::stdout().lock(), "{text}");
}

fn describe(envelope: &Envelope) -> String {
    let what = match &envelope.message {
        Message::PreVote { last, .. } => format!("last {last}"),
        Message::PreVoteReply { granted, .. } | Message::VoteReply { granted, .. } => {
            (if *granted { "granted" } else { "refused" }).into()
        }
        Message::Vote { last, transfer, .. } => {
            format!("last {last}{}", if *transfer { " transfer" } else { "" })
        }
        Message::Append { prev, entries, commit, .. } => {
            let ids: Vec<String> = entries.iter().map(|e| e.id.to_string()).collect();
            format!("after {prev} [{}] commit {commit}", ids.join(" "))
        }
        Message::AppendReply { matched, .. } => format!("matched {matched}"),
        Message::AppendReject { prev, hint, .. } => format!("no {prev}, hint {hint}"),
        Message::Heartbeat { round, matched, commit, .. } => {
            format!("round {} matched {matched} commit {commit}", round_number(*round))
        }
        Message::HeartbeatReply { round, accepted, matched, .. } => {
            format!("round {} accepted {accepted} matched {matched}", round_number(*round))
        }
        Message::TimeoutNow { .. } => String::new(),
        Message::Moved { id, last, address, .. } => format!("{id} to {address} with {last}"),
    };
    format!("{} term {} {what}", envelope.message.name(), envelope.message.term())
}
