//! A server that does what each message says, to show which trace that is part of.

use genserver::trace;
use genserver::{
    Addr, Cx, GenServer, HandleCall, HandleCast, InitError, Outcome, ReplyTo, Request, Routes, Wire,
};
use serde::{Deserialize, Serialize};

use super::SECOND;

/// Does these steps in turn. The reply is the context of the handler, or of the task that answers.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Do(pub(crate) Vec<Step>);

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Step {
    Call(Addr<Clerk>, Vec<Step>),
    Cast(Addr<Clerk>, Vec<Step>),
    /// Calls from a task, which then answers.
    Late(Addr<Clerk>, Vec<Step>),
    /// Casts to itself, a second later.
    After(Vec<Step>),
    /// The same, every second.
    Every(Vec<Step>),
    Panic,
    Fail,
}

impl Wire for Do {
    const TAG: &'static str = "do";
}

impl Request for Do {
    type Reply = Option<String>;
}

/// As the header `traceparent` has it.
fn context() -> Option<String> {
    trace::current().map(|context| context.to_string())
}

/// Does these steps as it starts.
#[derive(Debug, Default)]
pub(crate) struct Clerk(pub(crate) Vec<Step>);

impl Clerk {
    async fn work(steps: Vec<Step>, reply: Option<ReplyTo<Option<String>>>, cx: &mut Cx<Self>) -> Outcome {
        for step in steps {
            match step {
                Step::Call(to, steps) => drop(to.call(Do(steps)).await.unwrap()),
                Step::Cast(to, steps) => to.cast(Do(steps)).await.unwrap(),
                Step::Late(to, steps) => {
                    cx.spawn(async move {
                        to.call(Do(steps)).await.unwrap();
                        reply.unwrap().send(context());
                    });
                    return Outcome::Continue;
                }
                Step::After(steps) => drop(cx.cast_after(SECOND, Do(steps))),
                Step::Every(steps) => drop(cx.cast_every(SECOND, Do(steps))),
                Step::Panic => panic!("told to"),
                Step::Fail => return Outcome::fail("told to"),
            }
        }
        if let Some(reply) = reply {
            reply.send(context());
        }
        Outcome::Continue
    }
}

impl GenServer for Clerk {
    async fn init(&mut self, cx: &mut Cx<Self>) -> Result<(), InitError> {
        Self::work(std::mem::take(&mut self.0), None, cx).await;
        Ok(())
    }

    fn routes(routes: &mut Routes<Self>) {
        routes.call::<Do>().cast::<Do>();
    }
}

impl HandleCall<Do> for Clerk {
    async fn call(&mut self, Do(steps): Do, reply: ReplyTo<Option<String>>, cx: &mut Cx<Self>) -> Outcome {
        Self::work(steps, Some(reply), cx).await
    }
}

impl HandleCast<Do> for Clerk {
    async fn cast(&mut self, Do(steps): Do, cx: &mut Cx<Self>) -> Outcome {
        Self::work(steps, None, cx).await
    }
}
