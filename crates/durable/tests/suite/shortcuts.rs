//! Messages that skip the outbox, run before their commit or share a turn, and the rules that limit each.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use durable::macros::Wire;
use durable::seams::messaging::MessagingCx;
use durable::seams::promises::{PromisingKind, TrustedLog};
use durable::{DurableAddr, DurableCx, Kind, Log, Store};
use futures_util::future::try_join_all;
use genserver::{Cx, Outcome};
use serde::{Deserialize, Serialize};
use sim::SECOND;
use tokio::time::{sleep, timeout};

use super::builds::{Site, shards};
use super::one_seed::in_a_world;

#[derive(Default, Serialize, Deserialize, Wire)]
struct Relay(Vec<u32>);

/// How many handlers of a note have begun, committed or not.
type Begun = Arc<AtomicU32>;

#[durable::macros::server]
impl Relay {
    #[cast]
    async fn note(&mut self, number: u32, cx: &mut Cx<Self>) -> Outcome {
        cx.resource::<Begun>().unwrap().fetch_add(1, Ordering::SeqCst);
        self.0.push(number);
        if number == POISON { Outcome::fail("poison") } else { Outcome::Continue }
    }

    /// A multiple of 10 takes the outbox.
    async fn pass_on(&mut self, to: DurableAddr<Relay>, numbers: Vec<u32>, cx: &mut Cx<Self>) {
        for number in numbers {
            match number % 10 {
                0 => cx.send_unlimited(&to, RelayNote { number }),
                _ => cx.send_direct(&to, RelayNote { number }),
            }
        }
    }

    /// A new leader does it before it has forwarded anything.
    async fn pass_on_after_loss(&mut self, to: DurableAddr<Relay>, cx: &mut Cx<Self>) {
        (0..600).for_each(|_| cx.send_unlimited(&to, RelayNote { number: 0 }));
        cx.remind_after_loss("lost", RelayLost { to });
    }

    #[cast]
    async fn lost(&mut self, to: DurableAddr<Relay>, cx: &mut Cx<Self>) {
        cx.send_direct(&to, RelayNote { number: 1 });
    }

    async fn read(&self) -> Vec<u32> {
        self.0.clone()
    }
}

const POISON: u32 = 999;

fn relay(store: &Store, key: &str) -> DurableAddr<Relay> {
    store.kind::<Relay>("relays").key(key)
}

async fn pass_on(store: &Store, to: &str, numbers: &[u32]) -> Result<(), durable::Error> {
    relay(store, "from").pass_on(relay(store, to), numbers.to_vec()).await
}

fn sharing(kind: Kind<Relay>) -> Kind<Relay> {
    kind.runs_early::<RelayNote>(|_| true).shares_turns()
}

/// One node with one shard, in which the keys `from` and `to` are in memory.
fn on_relays<F: Future<Output = sim::Result> + Send + 'static>(
    settings: fn(Kind<Relay>) -> Kind<Relay>,
    test: impl Fn(Site, Begun) -> F + Copy + Send + Sync + 'static,
) {
    in_a_world(move |world| async move {
        let begun = Begun::default();
        let shared = Arc::clone(&begun);
        let build: super::builds::Build = Arc::new(move |app| {
            Ok(app.serve("relays", settings(Kind::default().resource(Arc::clone(&shared)))).map(drop)?)
        });
        let site = Site::start(&world, 1, (build, shards(1)), None).await?;
        site.notes_after(5).await;
        site.with(async |store| pass_on(&store, "to", &[]).await).await?;
        test(site, begun).await
    });
}

impl Site {
    async fn notes_after(&self, seconds: u32) -> Vec<u32> {
        self.world.run_for(seconds * SECOND).await;
        self.with(async |store| relay(&store, "to").read().await).await.unwrap()
    }
}

#[tier::slow]
#[test]
fn a_direct_message_never_overtakes_one_in_the_outbox_also_through_splits() {
    on_relays(sharing, async |site, _| {
        site.with(async |store| {
            let keys = ["a", "b", "c", "d", "e", "f"];
            let numbers = Vec::from_iter(1..200);
            let send = async |to| {
                for some in numbers.chunks(3) {
                    pass_on(&store, to, some).await?;
                    sleep(SECOND / 20).await;
                }
                sleep(SECOND).await;
                relay(&store, to).read().await
            };
            let split = async {
                sleep(SECOND / 2).await;
                store.split(0, 0).await.unwrap();
            };
            let (received, ()) = tokio::join!(try_join_all(keys.map(send)), split);
            assert_eq!(received?, vec![numbers; keys.len()]);
            assert_eq!(store.status().unwrap().shards.len(), 2);
            Ok(())
        })
        .await
    });
}

#[test]
fn a_direct_message_never_overtakes_those_that_an_earlier_leader_has_left() {
    on_relays(sharing, async |site, _| {
        site.world.set_limit("rows of a page of the outbox", 4);
        site.with(async |store| relay(&store, "from").pass_on_after_loss(relay(&store, "to")).await).await?;
        site.restart().await;
        assert_eq!(site.notes_after(10).await.iter().position(|number| *number == 1), Some(600));
        Ok(())
    });
}

#[test]
fn an_inbox_that_direct_messages_have_filled_is_reported() {
    on_relays(
        |kind| kind.inbox(4),
        async |site, _| {
            site.with(async |store| pass_on(&store, "to", &[POISON, 1, 2, 3]).await).await?;
            site.world.run_for(SECOND).await;
            assert!(site.problems().await.contains("FullInbox"));
            Ok(())
        },
    );
}

#[test]
fn a_message_runs_before_its_commit_only_while_its_state_allows_that() {
    on_relays(
        |kind| kind.runs_early::<RelayNote>(|relay| relay.0.len() < 2),
        async |site, begun| {
            site.world.stall_disk("n1");
            site.with(async |store| timeout(SECOND / 2, pass_on(&store, "to", &[1, 2, 3])).await)
                .await
                .unwrap_err();
            assert_eq!(begun.load(Ordering::SeqCst), 2);
            site.world.repair_disk("n1");
            assert_eq!(site.notes_after(2).await, [1, 2, 3]);
            Ok(())
        },
    );
}

#[test]
fn a_message_that_fails_a_shared_turn_holds_up_only_the_later_ones() {
    on_relays(sharing, async |site, _| {
        site.with(async |store| pass_on(&store, "to", &[1, 2, POISON, 3, 4]).await).await?;
        assert_eq!(site.notes_after(1).await, [1, 2]);
        assert!(site.problems().await.contains("poison"));
        site.with(async |store| relay(&store, "to").discard_failing().await).await?;
        assert_eq!(site.notes_after(1).await, [1, 2, 3, 4]);
        Ok(())
    });
}

#[test]
#[cfg_attr(debug_assertions, should_panic = "a trusted type does not read back")]
fn a_trusted_type_that_does_not_read_back_is_found() {
    #[derive(Serialize, Deserialize)]
    struct Lopsided {
        #[serde(rename(serialize = "written"))]
        read: u8,
    }
    on_relays(sharing, async |site, _| {
        site.with(async |_| Log::default().push_trusted(&Lopsided { read: 1 })).await;
        Ok(())
    });
}
