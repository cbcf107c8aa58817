//! The keyed server that records which gen_server has a name.

use genserver::{
    Addr, Cx, GenServer, HandleCall, HandleCast, Info, InitError, MonitorRef, Outcome, Pid, ReplyTo, Request,
    Routes, Wire,
};
use serde::{Deserialize, Serialize};

/// The registration of one name.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Name {
    holder: Option<Pid>,
    #[serde(skip)]
    monitor: Option<MonitorRef>,
}

impl Wire for Name {
    const TAG: &'static str = "name";
}

/// Registers this server.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Claim(pub(super) Pid);

impl Wire for Claim {
    const TAG: &'static str = "claim name";
}

impl Request for Claim {
    /// The other server, if the name is taken.
    type Reply = Option<Pid>;
}

/// Unregisters this server.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Free(pub(super) Pid);

impl Wire for Free {
    const TAG: &'static str = "free name";
}

impl Request for Free {
    /// Whether it was registered.
    type Reply = bool;
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Find;

impl Wire for Find {
    const TAG: &'static str = "find name";
}

impl Request for Find {
    type Reply = Option<Pid>;
}

impl Name {
    fn watch(&mut self, cx: &mut Cx<Self>) {
        self.monitor = self.holder.as_ref().map(|pid| {
            let (node, incarnation, number) = (pid.node(), pid.incarnation(), pid.number());
            let holder: Addr<Self> = cx.system().addr_of_instance(node, incarnation, number);
            cx.monitor(&holder)
        });
    }

    /// Of two servers that had the name on the two sides of a partition, one keeps it.
    pub(super) fn merge(one: Self, other: Self) -> Self {
        if one.holder.is_some() { one } else { other }
    }
}

impl GenServer for Name {
    async fn init(&mut self, cx: &mut Cx<Self>) -> Result<(), InitError> {
        self.watch(cx);
        Ok(())
    }

    fn routes(routes: &mut Routes<Self>) {
        routes.call::<Claim>().call::<Free>().call::<Find>();
    }

    /// The server has exited or is unreachable. If it is alive, its node reclaims the name after reconnecting.
    async fn info(&mut self, info: Info, _cx: &mut Cx<Self>) -> Outcome {
        match info {
            Info::Down(down) if Some(down.monitor) == self.monitor => Outcome::Stop,
            _ => Outcome::Continue,
        }
    }
}

impl HandleCall<Claim> for Name {
    async fn call(&mut self, Claim(pid): Claim, reply: ReplyTo<Option<Pid>>, cx: &mut Cx<Self>) -> Outcome {
        if self.holder.is_none() {
            self.holder = Some(pid.clone());
            self.watch(cx);
        }
        reply.send(self.holder.clone().filter(|holder| *holder != pid))
    }
}

impl HandleCall<Free> for Name {
    async fn call(&mut self, Free(pid): Free, reply: ReplyTo<bool>, _cx: &mut Cx<Self>) -> Outcome {
        let had_it = self.holder.as_ref() == Some(&pid);
        let _answered = reply.send(had_it);
        if had_it || self.holder.is_none() { Outcome::Stop } else { Outcome::Continue }
    }
}

impl HandleCall<Find> for Name {
    async fn call(&mut self, _: Find, reply: ReplyTo<Option<Pid>>, cx: &mut Cx<Self>) -> Outcome {
        let _answered = reply.send(self.holder.clone());
        // A free name has no state to keep. Its server exits only after the calls in its mailbox, or each of them would start
        // a new server.
        let goes_on = self.holder.is_some() || cx.addr().try_cast(EndIfFree).is_ok();
        if goes_on { Outcome::Continue } else { Outcome::Stop }
    }
}

struct EndIfFree;

impl HandleCast<EndIfFree> for Name {
    async fn cast(&mut self, _: EndIfFree, _cx: &mut Cx<Self>) -> Outcome {
        if self.holder.is_none() { Outcome::Stop } else { Outcome::Continue }
    }
}
