//! The outbox of a real leader, which sends to a second shard.

use genserver::Tagged;
use shards::encode;
use tokio::time::sleep;

use super::*;
use crate::books::items::Failure;
use crate::books::outbox::{Outbox, Outgoing};
use crate::client::caller::Caller;
use crate::format::registers::Register;
use crate::format::wire::BackupStep;
use crate::kind::Kind;
use crate::serving::testing::{key_in, run_kind, with_leader};
use crate::status::Problem;

/// No server handles it, so it stays in its inbox.
fn message(to: &Key, bytes: usize) -> Message {
    Message {
        to: to.clone(),
        message: Tagged { tag: "m".to_owned(), version: 1, body: vec![0; bytes].into() },
    }
}

fn try_prepare(leader: &Leader, sender: (&Key, bool), message: &Message) -> Result<Outgoing, Failure> {
    let state = leader.state();
    state.outbox.prepare(leader.view(), &state.gate, sender, std::slice::from_ref(message), |_| true)
}

/// Commits a turn that sends these messages. Without `forwards`, its leader ends before it forwards them.
fn turn(leader: &Leader, messages: &[Message], forwards: bool) {
    let state = &mut *leader.state();
    let outgoing = state
        .outbox
        .prepare(leader.view(), &state.gate, (&key_in(leader, 0, "sender"), false), messages, |_| true)
        .ok()
        .unwrap();
    let (writes, releases) = state.outbox.send(&mut state.gate, outgoing);
    leader.submit(state, writes, releases.into_iter().filter(|_| forwards));
}

/// The total of the counters, and the estimate for shard 1.
fn queued(leader: &Leader) -> (u64, Option<u64>) {
    let state = leader.state();
    (state.gate.counters.outbox_bytes, state.outbox.queued_bytes(1))
}

async fn received(caller: &Caller, key: &Key) -> u64 {
    caller.kind::<Register>(key.kind()).key(key.name()).inspect().await.unwrap().pending.len() as u64
}

/// Shard 1 accepts no messages between `Pause` and `Resume`.
async fn backup(leader: &Leader, step: BackupStep) {
    let (client, step) = (&leader.node.client, Operation::Backup(1, step));
    client.send_to(leader.term.store.birth(1), &step, Instant::now() + SEND_WITHIN).await.unwrap();
}

#[test]
fn messages_are_kept_and_counted_until_their_shard_accepts_them() {
    with_leader(async |leader, caller| {
        let to = key_in(leader, 1, "$r");
        let bytes = encode(&message(&to, 9)).len() as u64;
        backup(leader, BackupStep::Pause).await;
        for count in [2, PAGE_ROWS.get()] {
            turn(leader, &vec![message(&to, 9); count], true);
            sleep(SEND_WITHIN / 5 * 3).await;
        }
        let count = PAGE_ROWS.get() as u64 + 2;
        assert_eq!((received(&caller, &to).await, queued(leader)), (0, (count * bytes, Some(count * bytes))));
        backup(leader, BackupStep::Resume).await;
        sleep(SEND_WITHIN).await;
        assert_eq!((received(&caller, &to).await, queued(leader)), (count, (0, None)));
        assert_eq!(leader.first(outbox(1, 0), b"P").await.unwrap(), None);

        // The next task must pass over the deleted rows.
        turn(leader, &[message(&to, 9)], true);
        sleep(SEND_WITHIN).await;
        assert_eq!((received(&caller, &to).await, queued(leader)), (count + 1, (0, None)));
        assert!(leader.state().outbox.wake_forwarding(1).is_some(), "the task has ended");
    });
}

#[test]
fn messages_that_are_acknowledged_in_a_row_are_deleted_together() {
    with_leader(async |leader, caller| {
        let to = key_in(leader, 1, "$r");
        let bytes = encode(&message(&to, 9)).len() as u64;
        for _ in 0..2 {
            turn(leader, &[message(&to, 9)], true);
            sleep(DELETE_WITHIN / 3).await;
        }
        assert_eq!((queued(leader).0, received(&caller, &to).await), (2 * bytes, 2));
        sleep(DELETE_WITHIN).await;
        assert_eq!(queued(leader), (0, None));
    });
}

#[test]
fn a_new_leader_forwards_what_the_last_one_has_left() {
    with_leader(async |leader, caller| {
        let to = key_in(leader, 1, "$r");
        turn(leader, &[message(&to, 9)], false);
        sleep(SEND_WITHIN).await;
        let before = queued(leader);
        leader.state().outbox = Outbox::new(leader.term.store);
        resume(leader).unwrap();
        assert_eq!(queued(leader), before);
        sleep(SEND_WITHIN).await;
        assert_eq!((received(&caller, &to).await, queued(leader)), (1, (0, None)));
    });
}

#[test]
fn a_full_outbox_rejects_only_messages_to_a_shard_that_lags() {
    with_leader(async |leader, _| {
        let message = message(&key_in(leader, 1, "$r"), 9);
        let fits = (64 << 20) - encode(&message).len() as u64;
        for (total, lag, is_accepted) in
            [(fits, fits, true), (fits + 1, 256 << 10, true), (fits + 1, (256 << 10) + 1, false)]
        {
            {
                let state = &mut *leader.state();
                state.outbox = Outbox::new(leader.term.store);
                state.outbox.send(
                    &mut state.gate,
                    Outgoing { writes: Vec::new(), bytes: [(0, total), (1, lag)].into() },
                );
                state.gate.counters.outbox_bytes = total;
            }
            assert_eq!(
                try_prepare(leader, (&message.to, false), &message).is_ok(),
                is_accepted,
                "{total} {lag}"
            );
        }
    });
}

#[test]
fn a_full_inbox_accepts_only_a_draining_sender_that_it_waits_for() {
    with_leader(async |leader, _| {
        let [to, awaited, other] = ["to", "awaited", "other"].map(|kind| key_in(leader, 1, kind));
        leader.state().outbox.note_full(to.clone(), vec![awaited.clone()]);
        let sends = |sender| try_prepare(leader, sender, &message(&to, 9));
        assert!(sends((&to, true)).is_ok() && sends((&awaited, true)).is_ok());
        for sender in [(&to, false), (&awaited, false), (&other, true)] {
            assert!(
                matches!(sends(sender), Err(Failure::FullInbox(keys)) if keys == [to.clone(), awaited.clone()])
            );
        }
    });
}

#[test]
fn an_inbox_is_reported_as_full_until_it_has_room() {
    with_leader(async |leader, caller| {
        run_kind(leader, "small", Arc::new(Kind::new(|_| Register::default()).inbox(1)));
        let (to, full) =
            (key_in(leader, 1, "small"), || leader.state().outbox.full_inboxes().collect::<Vec<_>>());
        turn(leader, &[message(&to, 9)], true);
        sleep(ROOM_CHECK * 3).await;
        assert_eq!(full(), [Problem::FullInbox { key: to.to_string() }]);
        caller.kind::<Register>("small").key(to.name()).discard_failing().await.unwrap();
        sleep(ROOM_CHECK * 2).await;
        assert_eq!(full(), []);
    });
}
