//! A timer that is not stored fails its turn, unless its loss is declared or a caller would notice it.

use std::sync::Arc;

use durable::macros::{Wire, server};
use durable::names::Server;
use durable::{DurableCx, Error, Kind, Settings, Store};
use genserver::{Cx, InitError, ReplyTo};
use serde::{Deserialize, Serialize};
use sim::SECOND;
use tokio::time::sleep;

use super::node;
use super::one_seed::in_a_world;

const SEATS: Server<Seat> = Server::named("seats");
const CACHED_SEATS: Server<Seat> = Server::named("cached_seats");

#[derive(Default, Serialize, Deserialize, Wire)]
struct Seat {
    is_held: bool,
    #[serde(skip)]
    waiting: Vec<ReplyTo<bool>>,
}

#[server]
impl Seat {
    async fn init(&mut self, cx: &mut Cx<Self>) -> Result<(), InitError> {
        if cx.key() == "ticking" {
            cx.cast_every(SECOND, SeatRelease {});
        }
        Ok(())
    }

    fn hold(&mut self, cx: &mut Cx<Self>) {
        self.is_held = true;
        cx.cast_after(2 * SECOND, SeatRelease {});
    }

    fn hold_and_wait(&mut self, reply: ReplyTo<bool>, cx: &mut Cx<Self>) {
        self.hold(cx);
        self.waiting.push(reply);
    }

    #[cast]
    fn hold_later(&mut self, cx: &mut Cx<Self>) {
        self.hold(cx);
    }

    #[cast]
    fn release(&mut self) {
        self.is_held = false;
        for reply in self.waiting.drain(..) {
            let _goes_on = reply.send(true);
        }
    }

    fn is_held(&self) -> bool {
        self.is_held
    }
}

fn with_seats<F: Future<Output = sim::Result> + Send + 'static>(test: fn(Arc<Store>) -> F) {
    let service = |builder| async {
        let member = node::start(builder).await?;
        SEATS.declare(&member, Kind::default())?;
        CACHED_SEATS.declare(&member, Kind::default().timers_in_memory())?;
        Ok(member.open(Settings::default().shards(1)).await?)
    };
    in_a_world(move |world| async move { world.start(1, service).await?.on("n1", test).await? });
}

fn names_the_remedy(error: &Error) -> bool {
    matches!(error, Error::RolledBack { reason } if reason.contains("`cx.remind(") && reason.contains("timers_in_memory"))
}

#[test]
fn a_timer_that_would_be_lost_fails_its_turn_and_names_remind() {
    with_seats(|store| async move {
        let seat = store.get(SEATS).key("12a");
        assert!(names_the_remedy(&seat.hold().await.unwrap_err()));
        assert!(!seat.is_held().await?);

        let error = store.atomically((seat.hold(),)).await.unwrap_err();
        assert!(error.to_string().contains("`cx.remind("), "{error}");
        assert!(!seat.is_held().await?);

        seat.hold_later().await?;
        sleep(SECOND).await;
        assert!(!seat.is_held().await?);

        assert!(names_the_remedy(&store.get(SEATS).key("ticking").is_held().await.unwrap_err()));
        Ok(())
    });
}

#[test]
fn a_turn_that_keeps_its_reply_may_start_a_timer() {
    with_seats(|store| async move {
        let seat = store.get(SEATS).key("12a");
        assert!(seat.hold_and_wait().await?);
        assert!(!seat.is_held().await?);
        Ok(())
    });
}

#[test]
fn a_kind_may_declare_its_timers_as_in_memory() {
    with_seats(|store| async move {
        let seat = store.get(CACHED_SEATS).key("12a");
        seat.hold().await?;
        assert!(seat.is_held().await?);
        sleep(3 * SECOND).await;
        assert!(!seat.is_held().await?);
        assert!(!store.get(CACHED_SEATS).key("ticking").is_held().await?);
        Ok(())
    });
}
