//! The durable server of the load: a list of ids with a balance.

use std::collections::BTreeMap;
use std::time::Duration;

use durable::{DurableAddr, DurableCx};
use genserver::{Cx, GenServer, HandleCall, HandleCast, Outcome, ReplyTo, Request, Routes, Wire};
use serde::{Deserialize, Serialize};

use crate::sim::World;

/// A durable server for [`load`](super::load) and [`audit`](super::audit). Declare it with `Kind::new(Ledger::new)`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ledger {
    pub(super) ids: Vec<u64>,
    pub(super) cents: i64,
    /// By the id of a message or reminder, how often it has caused that one, less how often it has received it.
    pub(super) echoes: BTreeMap<String, i64>,
}

impl Ledger {
    /// An empty ledger.
    #[must_use]
    pub fn new(_key: &str) -> Self {
        Self::default()
    }
}

/// The reply is the ledger before the turn.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Post {
    pub(super) id: u64,
    pub(super) cents: i64,
    pub(super) verb: Verb,
}

/// All but the first append the id, and add the cents.
#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Verb {
    Read,
    Append,
    /// Then refuses the transaction, if the list had an odd length.
    AppendIfEven,
    Send(DurableAddr<Ledger>),
    Remind(Duration),
    Fail,
}

#[derive(Serialize, Deserialize)]
struct Echo(String);

impl Wire for Ledger {
    const TAG: &'static str = "clusterluck.sim.ledger";
    const VERSION: u16 = 2;
}

impl Wire for Post {
    const TAG: &'static str = "clusterluck.sim.post";
    const VERSION: u16 = 2;
}

impl Wire for Echo {
    const TAG: &'static str = "clusterluck.sim.echo";
    const VERSION: u16 = 2;
}

impl Request for Post {
    type Reply = Result<Ledger, Ledger>;
}

impl GenServer for Ledger {
    fn routes(routes: &mut Routes<Self>) {
        routes.call::<Post>().cast::<Echo>();
    }
}

impl HandleCall<Post> for Ledger {
    async fn call(&mut self, post: Post, reply: ReplyTo<Result<Self, Self>>, cx: &mut Cx<Self>) -> Outcome {
        let (Post { id, cents, verb }, before) = (post, self.clone());
        if !matches!(verb, Verb::Read) {
            self.ids.push(id);
            self.cents += cents;
        }
        let echo = Echo(format!("{id}/{}", cx.key()));
        if matches!(verb, Verb::Send(_) | Verb::Remind(_)) {
            *self.echoes.entry(echo.0.clone()).or_default() += 1;
        }
        if let Some(world) = World::current() {
            world.may_hang().await;
        }
        match verb {
            Verb::AppendIfEven if before.ids.len() % 2 == 1 => return reply.send(Err(before)),
            Verb::Read | Verb::Append | Verb::AppendIfEven => {}
            Verb::Send(to) => cx.send(&to, echo),
            Verb::Remind(delay) => cx.remind(&id.to_string(), delay, echo),
            Verb::Fail => return Outcome::fail("the turn was to fail"),
        }
        reply.send(Ok(before))
    }
}

impl HandleCast<Echo> for Ledger {
    async fn cast(&mut self, Echo(id): Echo, _cx: &mut Cx<Self>) -> Outcome {
        *self.echoes.entry(id).or_default() -= 1;
        Outcome::Continue
    }
}
