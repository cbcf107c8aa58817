//! The gen_server of a worker that takes a queue's news between two heartbeats. It only saves time: the next heartbeat repeats what is lost.
//!
//! A long poll would need none, but a durable key writes a receipt for each reply that it defers.

use genserver::{Addr, Cx, GenServer, HandleCast, InitError, Outcome, Routes, StartError, System};
use netkernel::host::StopGuard;
use netkernel::{BoxFuture, NodeId};

use crate::format::task::News;

pub(crate) struct Listener {
    receive: Box<dyn Fn(News) + Send>,
    /// Until `init`.
    stopped: Option<BoxFuture<'static, ()>>,
    _guard: Option<StopGuard>,
}

struct Stop;

impl Listener {
    pub(crate) fn start(
        system: &System,
        worker: u64,
        receive: Box<dyn Fn(News) + Send>,
        stopped: BoxFuture<'static, ()>,
        guard: Option<StopGuard>,
    ) -> Result<(), StartError> {
        let listener = Self { receive, stopped: Some(stopped), _guard: guard };
        system.spawn(name(worker), listener).unlisted().begin().map(drop)
    }

    pub(super) fn address(system: &System, node: &NodeId, worker: u64) -> Addr<Self> {
        system.addr(node, name(worker))
    }
}

fn name(worker: u64) -> String {
    format!("workflow-worker:{worker:016x}")
}

impl GenServer for Listener {
    async fn init(&mut self, cx: &mut Cx<Self>) -> Result<(), InitError> {
        let stopped = self.stopped.take().expect("it is not restarted");
        cx.cast_when(async {
            stopped.await;
            Stop
        });
        Ok(())
    }

    fn routes(routes: &mut Routes<Self>) {
        routes.cast::<News>();
    }
}

impl HandleCast<News> for Listener {
    async fn cast(&mut self, news: News, _: &mut Cx<Self>) -> Outcome {
        (self.receive)(news);
        Outcome::Continue
    }
}

impl HandleCast<Stop> for Listener {
    async fn cast(&mut self, _: Stop, _: &mut Cx<Self>) -> Outcome {
        Outcome::Stop
    }
}
