//! The encoding of a log entry. Arbitrary and damaged bytes never cause a panic, and every decoded
//! value has exactly one encoding. The same holds for a batch from an outbox.
#![no_main]

use ferrolite_base::command::outbox::OutboxId;
use ferrolite_base::command::{
    Action, Command, KeepChanges, LoadChunk, LoadCommit, Parameter, Request, RequestId,
    ResponseLimit, Statement, Value,
};
use ferrolite_services::edge::outbox::batch::Batch;
use libfuzzer_sys::arbitrary::{Result, Unstructured};
use libfuzzer_sys::fuzz_target;
use raft::Index;

fuzz_target!(|bytes: &[u8]| {
    check(bytes);
    check_batch(bytes);
    let mut u = Unstructured::new(bytes);
    let Ok(command) = command(&mut u) else { return };
    let mut encoded = command.encode();
    check(&encoded);
    for _ in 0..4 {
        let at = u.arbitrary::<u32>().unwrap_or(0) as usize % encoded.len();
        encoded[at] = u.arbitrary().unwrap_or(0xff);
    }
    check(&encoded);
    let end = u.arbitrary::<u32>().unwrap_or(0) as usize % encoded.len();
    check(&encoded[..end]);
});

fn check(bytes: &[u8]) {
    if let Ok(command) = Command::decode(bytes) {
        let encoded = command.encode();
        let again = Command::decode(&encoded).expect("an encoded value can be decoded");
        // Compare the bytes, because a NaN is never equal to itself.
        assert_eq!(encoded, again.encode());
    }
}

fn check_batch(content: &[u8]) {
    let bytes = [content, &crc32c::crc32c(content).to_le_bytes()].concat();
    if let Some(batch) = Batch::decode(&bytes) {
        assert_eq!(batch.encode(), bytes);
    }
}

fn command(u: &mut Unstructured) -> Result<Command> {
    let action = match u.int_in_range(0..=11)? {
        0 => Action::Execute(request(u)?),
        1 => Action::Request(request(u)?),
        2 => Action::Barrier,
        3 => Action::Vacuum,
        4 => Action::Optimize { mask: u.arbitrary()? },
        5 => Action::Hash,
        6 => Action::Script(request(u)?),
        7 => Action::LoadChunk(LoadChunk {
            load: u.arbitrary()?,
            number: u.arbitrary()?,
            bytes: u.arbitrary()?,
        }),
        8 => Action::LoadCommit(LoadCommit {
            load: u.arbitrary()?,
            chunks: u.arbitrary()?,
            bytes: u.arbitrary()?,
            hash: u.arbitrary()?,
        }),
        9 => {
            Action::KeepChanges(KeepChanges { bytes_max: u.arbitrary()?, age_max: u.arbitrary()? })
        }
        10 => Action::ChangesSent(Index(u.arbitrary()?)),
        _ => Action::Verdict { index: Index(u.arbitrary()?), hash: u.arbitrary()? },
    };
    let issued_after = Index(u.arbitrary()?);
    let request = match u.int_in_range(0..=3)? {
        0 => None,
        1 => Some(RequestId::from_server(u.arbitrary()?, issued_after)),
        2 => {
            let (stream, number, after, time_us) = u.arbitrary()?;
            let id = OutboxId { stream, number, after, time_us };
            let request = RequestId::from_outbox(&id, &action);
            assert_eq!(request.outbox(), Some(id));
            Some(request)
        }
        _ => RequestId::from_client(u.arbitrary()?, issued_after, &action).ok(),
    };
    Ok(Command { unix_time_us: u.arbitrary()?, seed: u.arbitrary()?, action, request })
}

fn request(u: &mut Unstructured) -> Result<Request> {
    let mut statements = Vec::new();
    for _ in 0..u.int_in_range(0..=3)? {
        let mut parameters = Vec::new();
        for _ in 0..u.int_in_range(0..=3)? {
            parameters.push(Parameter { name: u.arbitrary()?, value: value(u)? });
        }
        statements.push(Statement { sql: u.arbitrary()?, parameters });
    }
    Ok(Request {
        statements,
        transaction: u.arbitrary()?,
        queued: u.arbitrary()?,
        qualify_columns: u.arbitrary()?,
        vm_steps_max: u.arbitrary()?,
        response_limit: if u.arbitrary()? { Some(response_limit(u)?) } else { None },
    })
}

fn response_limit(u: &mut Unstructured) -> Result<ResponseLimit> {
    let (bytes_max, [associative, blob_array, pretty, has_unique_names]) = u.arbitrary()?;
    Ok(ResponseLimit { bytes_max, associative, blob_array, pretty, has_unique_names })
}

fn value(u: &mut Unstructured) -> Result<Value> {
    Ok(match u.int_in_range(0..=4)? {
        0 => Value::Null,
        1 => Value::Integer(u.arbitrary()?),
        2 => Value::Real(u.arbitrary()?),
        3 => Value::Text(u.arbitrary()?),
        _ => Value::Blob(u.arbitrary()?),
    })
}
