//! The durable server that runs call. It lists each effect, so that a second one shows.

use clusterluck::Wire;
use clusterluck::durable::{Caller, DurableAddr, Log};
use clusterluck::genserver::{Cx, GenServer, HandleCall, Outcome, ReplyTo, Request, Routes};
use clusterluck::sim::World;
use clusterluck::workflow::names::Signal;
use serde::{Deserialize, Serialize};

use super::order::{Orders, TICK, Tick};

#[derive(Default, Serialize, Deserialize, Wire)]
pub(super) struct Account {
    /// Each with its run.
    effects: Log<(String, Effect)>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum Effect {
    /// Of the operation with this name.
    Call(String),
    /// The turn sends the run this signal.
    Relay(u64),
}

#[derive(Clone, Serialize, Deserialize, Wire)]
#[wire(tag = "account.post")]
pub(super) struct Post {
    pub(super) run: String,
    pub(super) effect: Effect,
    /// It replies with `Err` after its change, which a transaction must undo.
    pub(super) refuses: bool,
}

/// Runs compete for a few accounts.
pub(super) fn account(caller: &Caller, number: u64) -> DurableAddr<Account> {
    caller.kind(ACCOUNTS).key((number % ACCOUNT_COUNT).to_string())
}

impl Request for Post {
    /// The number of the effect in its account.
    type Reply = Result<u64, ()>;
}

impl GenServer for Account {
    fn routes(routes: &mut Routes<Self>) {
        routes.call::<Post>();
    }
}

impl HandleCall<Post> for Account {
    async fn call(&mut self, post: Post, reply: ReplyTo<Result<u64, ()>>, cx: &mut Cx<Self>) -> Outcome {
        if let Effect::Relay(id) = post.effect {
            let run = cx.resource::<Orders>().expect("the kind has it").key(&post.run);
            run.send_from(cx, Signal::named(TICK), &Tick::Number(id)).expect("it is small");
        }
        let number = self.effects.len();
        self.effects.push((post.run, post.effect));
        World::current().expect("it runs in a simulation").may_hang().await;
        reply.send(if post.refuses { Err(()) } else { Ok(number) })
    }
}

pub(super) const ACCOUNTS: &str = "accounts";
pub(super) const ACCOUNT_COUNT: u64 = 6;
