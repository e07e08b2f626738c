//! The encoding of a session's log entry and of its outcome. Arbitrary and damaged bytes never
//! cause a panic, and every decoded value has exactly one encoding.
#![no_main]

use ferrolite_base::command::{
    Action, Batch, Command, Condition, Observed, Outcome, SessionState, Statement, Step,
};
use libfuzzer_sys::arbitrary::{Result, Unstructured};
use libfuzzer_sys::fuzz_target;

/// An entry of kind 16 without a request id, and an outcome with one result of kind 4.
const ENTRY: [u8; 19] = [2, 16, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
const OUTCOME: [u8; 8] = [1, 0, 0, 1, 0, 0, 0, 4];

fuzz_target!(|bytes: &[u8]| {
    check(&[&ENTRY, bytes].concat());
    // The commit of a transaction is kind 17.
    check(&[&[2, 17], &ENTRY[2..], bytes].concat());
    let encoded = [&OUTCOME, bytes].concat();
    if let Ok(outcome) = Outcome::decode(&encoded) {
        assert_eq!(outcome.encode(), encoded);
    }
    let mut u = Unstructured::new(bytes);
    let Ok(batch) = batch(&mut u) else { return };
    let command = Command { unix_time_us: 0, seed: 0, action: Action::Batch(batch), request: None };
    let mut encoded = command.encode();
    assert_eq!(Command::decode(&encoded), Ok(command));
    let at = ENTRY.len() + u.arbitrary::<usize>().unwrap_or(0) % (encoded.len() - ENTRY.len());
    encoded[at] = u.arbitrary().unwrap_or(0xff);
    check(&encoded);
    check(&encoded[..at]);
});

fn check(bytes: &[u8]) {
    if let Ok(command) = Command::decode(bytes) {
        assert_eq!(command.encode(), bytes);
    }
}

fn batch(u: &mut Unstructured) -> Result<Batch> {
    let (mut steps, mut digests) = (Vec::new(), Vec::new());
    for _ in 0..u.int_in_range(0..=4)? {
        let condition =
            if u.arbitrary()? { Some(condition(u, Condition::DEPTH_MAX)?) } else { None };
        let statement = Statement { sql: u.arbitrary()?, parameters: Vec::new() };
        steps.push(Step { condition, statement });
        digests.push(u.arbitrary()?);
    }
    let told = Observed { time_us: u.arbitrary()?, seed: u.arbitrary()?, digests };
    Ok(Batch {
        steps,
        state: SessionState::decode(u.arbitrary()?),
        vm_steps_max: u.arbitrary()?,
        told: u.arbitrary::<bool>()?.then_some(told),
    })
}

fn condition(u: &mut Unstructured, depth: usize) -> Result<Condition> {
    Ok(match u.int_in_range(0..=if depth > 1 { 5 } else { 2 })? {
        0 => Condition::IsAutocommit,
        1 => Condition::Ok(u.arbitrary()?),
        2 => Condition::Error(u.arbitrary()?),
        3 => Condition::Not(Box::new(condition(u, depth - 1)?)),
        4 => Condition::And(vec![condition(u, depth - 1)?, condition(u, depth - 1)?]),
        _ => Condition::Or(Vec::new()),
    })
}
