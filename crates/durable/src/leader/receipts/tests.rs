//! Receipts, and those that a real leader stores.

use keyed::Key;

use super::*;
use crate::serving::testing::with_leader;

fn call(identity: Identity, body: Bytes) -> Call {
    let message = Tagged { tag: "m".to_owned(), version: 1, body };
    Call { key: Key::new("a", "b").unwrap(), message, is_cast: false, identity }
}

/// As release 0.1.4 has stored its receipt.
fn unsigned(call: &Call) -> RequestId {
    RequestId::of(call, &Signatures::default())
}

fn in_slot(slot: u64, number: u64) -> RequestId {
    unsigned(&call(Identity::Slot { slot: (1, slot), number, is_retry: false }, Bytes::new()))
}

fn named(number: u64) -> RequestId {
    RequestId { call: number, ..unsigned(&call(Identity::Named("once".to_owned()), Bytes::new())) }
}

/// Returns the number of writes, and the call and the remaining minutes of the receipt in the row afterwards.
async fn store(
    leader: &Leader,
    request: &RequestId,
    reply: Result<Bytes, Error>,
) -> (usize, Option<(u64, u64)>) {
    let (mut state, last) = leader.lock_with(|_, cached| LastCall::read(cached, &request.row)).await.unwrap();
    let mut writes = Vec::new();
    write_receipt(&state, &Answer { request: request.clone(), responder: None, reply }, last, &mut writes);
    let count = writes.len();
    leader.submit(&mut state, writes, []);
    let stored =
        state.gate.cached(&shards::Loader::default()).get::<Expiring<Receipt>>(&request.row).unwrap();
    (
        count,
        stored
            .map(|stored| (stored.value.call, (stored.expires_ms.unwrap() - state.gate.time_ms()) / 60_000)),
    )
}

#[test]
fn a_slot_keeps_its_latest_receipt_for_an_hour_and_is_indexed_once() {
    with_leader(async |leader, _| {
        for (number, writes, kept) in [(5, 2, 5), (4, 0, 5), (5, 1, 5), (6, 1, 6)] {
            assert_eq!(
                store(leader, &in_slot(1, number), Ok(Bytes::new())).await,
                (writes, Some((kept, 60)))
            );
        }
    });
}

#[test]
fn an_idempotency_key_lasts_a_day_and_its_hashes_have_no_order() {
    with_leader(async |leader, _| {
        for (hash, writes) in [(5, 2), (4, 1)] {
            assert_eq!(store(leader, &named(hash), Ok(Bytes::new())).await, (writes, Some((hash, 1_440))));
        }
    });
}

#[test]
fn only_a_call_that_certainly_was_not_executed_leaves_no_receipt() {
    with_leader(async |leader, _| {
        assert_eq!(store(leader, &in_slot(1, 1), Err(Error::Overloaded)).await, (0, None));
        assert_eq!(store(leader, &in_slot(1, 1), Err(Error::UnreadableReply)).await, (2, Some((1, 60))));
    });
}

#[test]
fn a_retry_has_the_same_slot_and_number() {
    let others = [in_slot(1, 1), in_slot(1, 2), in_slot(2, 1)];
    assert_eq!(others.map(|other| in_slot(1, 1).is_same(&other)), [true, false, false]);
}

#[test]
fn an_idempotency_key_rejects_another_message() {
    let of = |body| unsigned(&call(Identity::Named("once".to_owned()), Bytes::from_static(body)));
    let row = encode(&Receipt { call: of(b"a").call, reply: Ok(Bytes::new()) });
    let replay = |request: RequestId| request.replay(postcard::from_bytes(&row).unwrap());
    assert_eq!(
        [of(b"a"), of(b"b")].map(replay),
        [Some(Ok(Bytes::new())), Some(Err(Error::IdempotencyKeyReused))]
    );
}

#[test]
fn calls_with_and_without_signatures_share_their_receipts() {
    with_leader(async |leader, _| {
        let (body, signature) = leader.node.system.encode_call_signed(&90_u64).unwrap();
        let call = call(Identity::Named("once".to_owned()), body.clone());
        let old = unsigned(&call);
        let new = RequestId::of(&call, &Signatures { message: signature.clone(), reply: signature.clone() });
        let row = async || leader.read(|cached| cached.bytes(&old.row)).await.unwrap().unwrap();
        let replay = async |request: &RequestId| {
            request.replay(postcard::from_bytes::<Expiring<_>>(&row().await).unwrap().value)
        };
        store(leader, &old, Ok(body.clone())).await;
        assert_eq!(replay(&new).await, Some(Ok(body.clone())));

        let signed = signed::frame(body.clone(), &signature);
        store(leader, &new, Ok(signed.clone())).await;
        assert_eq!(replay(&new).await, Some(Ok(signed)));
        assert_eq!(replay(&old).await, Some(Ok(body.clone())));
        let bare = postcard::from_bytes::<Expiring<Receipt>>(&row().await).unwrap().value;
        assert_eq!((bare.call, bare.reply), (old.call, Ok(body)));
    });
}

#[test]
fn json_is_the_same_message_if_its_value_or_what_the_server_reads_is_the_same() {
    let meaning = |text: &str, read: &'static [u8]| {
        let json = call(Identity::Named("once".to_owned()), encode(&("m", None::<u16>, text)));
        Meaning::of(&json, &Tagged { body: Bytes::from_static(read), ..json.message.clone() }).unwrap()
    };
    with_leader(async |leader, _| {
        let request = RequestId { meaning: Some(meaning("[1]", b"a")), ..named(5) };
        store(leader, &request, Ok(Bytes::new())).await;
        let is_same = async |meaning: Meaning, call| {
            leader.read(|cached| meaning.is_that_of(cached, &request.row, call)).await.unwrap()
        };
        assert!(is_same(meaning("[ 1 ]", b"b"), 5).await && is_same(meaning("[2]", b"a"), 5).await);
        assert!(!is_same(meaning("[2]", b"b"), 5).await && !is_same(meaning("[1]", b"a"), 6).await);
    });
}

fn attempt(number: u64, is_retry: bool) -> RequestId {
    let message = Tagged { tag: "m".to_owned(), version: 1, body: Bytes::new() };
    let identity = Identity::Slot { slot: (1, 2), number, is_retry };
    RequestId::of(
        &Call { key: Key::new("a", "b").unwrap(), message, is_cast: false, identity },
        &Signatures::default(),
    )
}

#[test]
fn a_receipt_answers_its_call_rejects_earlier_ones_and_admits_later_ones() {
    let reply = Ok(Bytes::from_static(b"reply"));
    let receipt =
        || StoredReceipt { receipt: Receipt { call: 5, reply: reply.clone() }, origin: None, types: None };
    assert_eq!(attempt(5, true).replay(receipt()), Some(reply.clone()));
    assert!(matches!(attempt(4, false).replay(receipt()), Some(Err(Error::Unavailable { .. }))));
    assert_eq!(attempt(6, false).replay(receipt()), None);
}

#[test]
fn only_a_retry_needs_a_receipt_when_it_changes_nothing() {
    assert_eq!([false, true].map(|is_retry| attempt(1, is_retry).needs_receipt), [false, true]);
}
