//! When a write is sent again, under which id, and what its client gets in the end.

use super::*;
use ferrolite_base::command::Request;
use ferrolite_base::command::request_id::Lifetime;
use raft::Term;

const SECOND: Duration = Duration::from_secs(1);

fn write(now: Instant, key: Option<&[u8]>) -> Write {
    write_for(now, key, Lifetime::Long)
}

fn write_for(now: Instant, key: Option<&[u8]>, lifetime: Lifetime) -> Write {
    let action = Action::Execute(Request::default());
    let id = match key {
        Some(key) => RequestId::from_client(key, Index(0), &action).unwrap().kept_for(lifetime),
        None => RequestId::from_server([1; 16], Index(5)),
    };
    Write::new(now, (action, id), 30 * SECOND, ElectionWait::new(10 * SECOND), Index(5))
}

/// The request id of the next attempt.
fn forward(write: &mut Write, now: Instant) -> RequestId {
    let Step::Forward { payload, .. } = write.attempt(now, Ok(Destination::Leader)) else {
        panic!("it goes to the leader");
    };
    Command::decode(&payload).unwrap().request.unwrap()
}

fn error(step: Step) -> String {
    let Step::Finish(Err(error)) = step else { panic!("it fails") };
    error.to_string()
}

fn expired() -> Result<CallAnswer, CallError> {
    let outcome = Outcome::error("expired", Repeat::Expired).encode();
    Ok(CallAnswer::Written { id: LogId { term: Term(1), index: Index(90) }, outcome })
}

#[test]
fn only_an_attempt_that_may_have_arrived_makes_the_outcome_unknown() {
    for (first, reported) in [
        (CallError::NotSent("refused".into()), "refused"),
        (
            CallError::Unknown("reset".into()),
            "refused (outcome unknown: ask again with Idempotency-Key k)",
        ),
    ] {
        let now = Instant::now();
        let (mut write, is_open) = (write(now, Some(b"k")), reported != "refused");
        let id = forward(&mut write, now);
        assert!(matches!(write.on_response(now, Err(first), String::new()), Step::RetryAt(_)));
        let again = forward(&mut write, now + SECOND);
        assert_eq!(again.key(), id.key());
        assert_eq!(
            again.issued_after,
            Index(if is_open { 5 } else { 0 }),
            "a forgotten id is refused"
        );
        let refused = Err(CallError::NotSent("refused".into()));
        assert_eq!(error(write.on_response(now + 30 * SECOND, refused, String::new())), reported);
    }
}

#[test]
fn a_short_lived_key_is_dated_from_its_first_attempt() {
    let now = Instant::now();
    for (lifetime, date) in [(Lifetime::Short, 5), (Lifetime::Spent, 1)] {
        let mut write = write_for(now, Some(b"k"), lifetime);
        assert_eq!(forward(&mut write, now).issued_after, Index(date));
        assert_eq!(
            error(write.on_response(now, expired(), String::new())),
            "expired (outcome unknown)"
        );
    }
}

#[test]
fn an_unreadable_response_makes_the_outcome_unknown() {
    let now = Instant::now();
    let mut write = write(now, Some(b"k"));
    forward(&mut write, now);
    let id = LogId { term: Term(1), index: Index(90) };
    let response = Ok(CallAnswer::Written { id, outcome: Vec::new() });
    let text = error(write.on_response(now, response, String::new()));
    assert!(text.starts_with("the leader's response cannot be decoded: "), "{text}");
    assert!(text.ends_with("(outcome unknown: ask again with Idempotency-Key k)"), "{text}");
}

#[test]
fn an_id_that_is_too_old_is_replaced_only_if_no_attempt_may_have_been_applied() {
    let now = Instant::now();
    let mut write = write(now, None);
    let first = forward(&mut write, now);
    let Step::DrawId { after } = write.on_response(now, expired(), String::new()) else {
        panic!("nothing was applied");
    };
    assert!(matches!(write.renew_id(now, Ok([2; 16]), after), Step::RetryAt(_)));
    let second = forward(&mut write, now);
    assert!(second.key() != first.key() && second.issued_after == Index(90));
    write.on_response(now, Err(CallError::Unknown("reset".into())), String::new());
    assert_eq!(forward(&mut write, now), second);
    assert_eq!(
        error(write.on_response(now, expired(), String::new())),
        "expired (outcome unknown)"
    );
}

#[test]
fn a_write_that_has_lost_its_leader_waits_for_an_election_but_a_new_one_does_not() {
    let now = Instant::now();
    assert_eq!(
        error(write(now, None).attempt(now, Err(Error::LeaderNotFound))),
        "leader not found"
    );
    let mut write = write(now, None);
    assert!(matches!(
        write.attempt(now, Ok(Destination::Here)),
        Step::Propose { may_block: true, .. }
    ));
    assert!(matches!(write.applied_here(now, Err(NodeError::Overwritten)), Step::RetryAt(_)));
    for waited in [0, 9] {
        let step = write.attempt(now + waited * SECOND, Err(Error::LeaderNotFound));
        assert!(matches!(step, Step::RetryAt(_)));
    }
    assert_eq!(
        error(write.attempt(now + 10 * SECOND, Err(Error::LeaderNotFound))),
        "leader not found"
    );
}
