//! The server of a run that can only be read.

use genserver::{Cx, GenServer, HandleCall, InitError, Outcome, ReplyTo, Routes, Wire};
use serde::{Deserialize, Serialize};

use super::Server;
use crate::format::error::Error;
use crate::format::payload::Payload;
use crate::format::wire::Describe;

/// It has no route for its reminders and messages, so they stay where they are.
#[derive(Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Inert(Server);

impl Wire for Inert {
    const TAG: &'static str = "workflow.run";
}

impl GenServer for Inert {
    async fn init(&mut self, _: &mut Cx<Self>) -> Result<(), InitError> {
        self.0.read_spill().await;
        Ok(())
    }

    fn routes(routes: &mut Routes<Self>) {
        routes.call::<Describe>();
    }
}

impl HandleCall<Describe> for Inert {
    async fn call(
        &mut self,
        _: Describe,
        reply: ReplyTo<Result<Payload, Error>>,
        _: &mut Cx<Self>,
    ) -> Outcome {
        reply.send(self.0.describe(Vec::new()))
    }
}
