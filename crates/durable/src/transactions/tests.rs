//! The order of locks, and what a real leader does with requests that are faulty, repeated or abandoned.

use std::time::Duration;

use bytes::Bytes;
use genserver::Tagged;
use keyed::Key;
use tokio::time::{Instant, sleep, timeout};

use super::locks;
use crate::client::transaction::lock_order;
use crate::error::Error;
use crate::format::refusals::Refusals;
use crate::format::wire::{Attempt, Call, Identity, Operation, Part, Ran};
use crate::leader::Leader;
use crate::leader::record::Replaced;
use crate::serving::testing::{key_in, with_leader};

fn read() -> Tagged {
    Tagged { tag: "$register get".to_owned(), version: 1, body: Bytes::new() }
}

/// Asks shard 0 to run and prepare a register's turn, as the shard `home` would.
async fn run(leader: &Leader, key: &Key, (id, home): (u64, u16), is_retry: bool) -> Result<Ran, Error> {
    let attempt = Attempt { id, home, generation: leader.term.generation };
    let identity = Identity::Part { attempt, refusals: Refusals::None, prepares: true, is_retry };
    let call = Operation::Call(Call { key: key.clone(), message: read(), is_cast: false, identity });
    leader.node.client.ask(leader.term.store.birth(0), &call, Instant::now() + Duration::from_secs(5)).await
}

#[test]
fn a_contended_key_kind_or_register_is_locked_last() {
    for contended in ["a/~fees", "~a/fees", "$a/~fees", "$~a/fees"] {
        let part = |key: &str| Part {
            key: key.parse().unwrap(),
            message: read(),
            is_cast: false,
            refusals: Refusals::None,
        };
        assert_eq!(lock_order(&[contended, "z/z", "b/b"].map(part)), Ok(vec![2, 1, 0]), "{contended}");
    }
}

#[test]
fn no_key_is_locked_for_a_home_that_does_not_exist() {
    with_leader(async |leader, _| {
        let key = key_in(leader, 0, "$r");
        assert!(matches!(run(leader, &key, (1, 2), false).await, Err(Error::Invalid { .. })));
        assert!(!leader.state().locks.contains(&key));

        assert!(matches!(run(leader, &key, (1, 1), false).await, Ok(Ran::Locked(..))));
        assert!(leader.state().locks.contains(&key));
    });
}

#[test]
fn every_finished_decision_is_deleted() {
    with_leader(async |leader, caller| {
        let (other, home) = (key_in(leader, 1, "$a"), key_in(leader, 0, "$b"));
        let decisions = async || leader.read(|cached| cached.scan(b"Q", b"R", 256)).await.unwrap().rows.len();
        for number in 0..70_u64 {
            let set = |registers, key: &Key| caller.registers(registers).set(key.name(), number);
            caller.atomically((set("a", &other), set("b", &home))).await.unwrap().unwrap();
        }
        assert!((1..=64).contains(&decisions().await));
        sleep(Duration::from_secs(1)).await;
        assert_eq!(decisions().await, 0);
    });
}

/// Otherwise the home could get the reply of one turn, and commit another.
#[test]
fn a_repeated_request_runs_no_second_turn_of_its_attempt() {
    with_leader(async |leader, _| {
        let key = key_in(leader, 0, "$r");
        assert!(matches!(run(leader, &key, (1, 1), true).await, Ok(Ran::Unknown)));
        assert!(!leader.state().locks.contains(&key));
    });
}

/// Otherwise abandoned requests would hold the key one after the other, each until it has asked its home.
#[test]
fn a_waiting_request_whose_home_has_given_up_takes_no_lock() {
    with_leader(async |leader, _| {
        let (key, moment) = (key_in(leader, 0, "$r"), Duration::from_millis(20));
        assert!(matches!(run(leader, &key, (1, 1), false).await, Ok(Ran::Locked(..))));
        assert!(timeout(moment, run(leader, &key, (2, 1), false)).await.is_err());
        locks::finish(leader, &mut leader.state(), 1, (&key, &Replaced::default()), false);
        sleep(moment).await;
        assert!(!leader.state().locks.contains(&key));
    });
}
