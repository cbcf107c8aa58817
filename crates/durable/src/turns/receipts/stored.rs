//! Tests of the receipts that a real leader stores.

use keyed::Key;

use super::*;
use crate::leader::Leader;
use crate::leader::testing::with_leader;

fn call(identity: Identity, body: Bytes) -> Call {
    let message = Tagged { tag: "m".to_owned(), version: 1, body };
    Call { key: Key::new("a", "b").unwrap(), message, is_cast: false, identity }
}

fn in_slot(slot: u64, number: u64) -> RequestId {
    RequestId::of(&call(Identity::Slot { slot: (1, slot), number, is_retry: false }, Bytes::new()))
}

fn named(number: u64) -> RequestId {
    RequestId { call: number, ..RequestId::of(&call(Identity::Named("once".to_owned()), Bytes::new())) }
}

/// Returns the number of writes, and the call and the remaining minutes of the receipt in the row afterwards.
fn store(leader: &Leader, request: &RequestId, reply: Result<Bytes, Error>) -> (usize, Option<(u64, u64)>) {
    let (mut state, mut writes) = (leader.state(), Vec::new());
    write_receipt(&state, &Answer { request: request.clone(), responder: None, reply }, &mut writes).unwrap();
    let count = writes.len();
    leader.submit(&mut state, writes, []);
    let stored = state.gate.get::<Expiring<Receipt>>(&request.row).unwrap();
    (
        count,
        stored
            .map(|stored| (stored.value.call, (stored.expires_ms.unwrap() - state.gate.time_ms()) / 60_000)),
    )
}

#[test]
fn a_slot_keeps_its_latest_receipt_for_an_hour_and_is_indexed_once() {
    with_leader(async |leader, _| {
        let stored = [5, 4, 5, 6].map(|number| store(leader, &in_slot(1, number), Ok(Bytes::new())));
        assert_eq!(stored, [(2, Some((5, 60))), (0, Some((5, 60))), (1, Some((5, 60))), (1, Some((6, 60)))]);
    });
}

#[test]
fn an_idempotency_key_lasts_a_day_and_its_hashes_have_no_order() {
    with_leader(async |leader, _| {
        let stored = [5, 4].map(|hash| store(leader, &named(hash), Ok(Bytes::new())));
        assert_eq!(stored, [(2, Some((5, 1_440))), (1, Some((4, 1_440)))]);
    });
}

#[test]
fn only_a_call_that_certainly_was_not_executed_leaves_no_receipt() {
    with_leader(async |leader, _| {
        assert_eq!(store(leader, &in_slot(1, 1), Err(Error::Overloaded)), (0, None));
        assert_eq!(store(leader, &in_slot(1, 1), Err(Error::UnreadableReply)), (2, Some((1, 60))));
    });
}

#[test]
fn a_retry_has_the_same_slot_and_number() {
    let others = [in_slot(1, 1), in_slot(1, 2), in_slot(2, 1)];
    assert_eq!(others.map(|other| in_slot(1, 1).is_same(&other)), [true, false, false]);
}

#[test]
fn an_idempotency_key_rejects_another_message() {
    let of = |body| RequestId::of(&call(Identity::Named("once".to_owned()), Bytes::from_static(body)));
    let replay =
        |request: RequestId| request.replay(Receipt { call: of(b"a").call, reply: Ok(Bytes::new()) });
    assert_eq!(
        [of(b"a"), of(b"b")].map(replay),
        [Some(Ok(Bytes::new())), Some(Err(Error::IdempotencyKeyReused))]
    );
}

#[test]
fn json_is_the_same_message_if_its_value_or_what_the_server_reads_is_the_same() {
    let meaning = |text: &str, read: &'static [u8]| {
        let json = call(Identity::Named("once".to_owned()), encode(&("m", None::<u16>, text)));
        Meaning::of(&json, &Tagged { body: Bytes::from_static(read), ..json.message.clone() }).unwrap()
    };
    with_leader(async |leader, _| {
        let request = RequestId { meaning: Some(meaning("[1]", b"a")), ..named(5) };
        store(leader, &request, Ok(Bytes::new()));
        let is_same =
            |meaning: Meaning, call| meaning.is_that_of(&leader.state(), &request.row, call).unwrap();
        assert!(is_same(meaning("[ 1 ]", b"b"), 5) && is_same(meaning("[2]", b"a"), 5));
        assert!(!is_same(meaning("[2]", b"b"), 5) && !is_same(meaning("[1]", b"a"), 6));
    });
}
