//! What a real leader does with the requests of a faulty member.

use std::time::Duration;

use bytes::Bytes;
use genserver::Tagged;
use tokio::time::Instant;

use super::Refusals;
use crate::error::Error;
use crate::leader::testing::{key_in, with_leader};
use crate::wire::{Attempt, Call, Identity, Operation};

#[test]
fn no_key_is_locked_for_a_home_that_does_not_exist() {
    with_leader(async |leader, _| {
        let key = key_in(leader, 0, "$r");
        let run = async |home| {
            let attempt = Attempt { id: 1, home, generation: leader.term.generation };
            let identity =
                Identity::Part { attempt, refusals: Refusals::None, prepares: true, is_retry: false };
            let message = Tagged { tag: "$register get".to_owned(), version: 1, body: Bytes::new() };
            let call = Operation::Call(Call { key: key.clone(), message, is_cast: false, identity });
            let deadline = Instant::now() + Duration::from_secs(5);
            leader.node.client.send(leader.term.store.id, 0, &call, deadline).await
        };
        let rejected = run(2).await;
        assert!(matches!(rejected, Err(Error::Invalid { .. })), "{rejected:?}");
        assert!(!leader.state().locks.contains(&key));

        run(1).await.unwrap();
        assert!(leader.state().locks.contains(&key));
    });
}
