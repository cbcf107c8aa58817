//! The server of a register, which every node has.

pub(crate) mod feed;
mod keeping;
pub(crate) mod merging;

use std::sync::Arc;

use genserver::{Cx, GenServer, HandleCall, HandleCast, Outcome, ReplyTo, Routes};

use self::keeping::Obstacle;
use crate::effects::{DurableCx, Effects};
use crate::format::registers::{Get, Put, Register};
use crate::kind::{AnyKind, Kind};
use crate::version::Version;

/// The kind of all registers.
pub(crate) fn kind() -> Arc<dyn AnyKind> {
    Arc::new(Kind::new(|_| Register::default()))
}

impl Register {
    fn put(&mut self, Put { value, names, .. }: Put, cx: &mut Cx<Self>) -> Outcome {
        let number = value.as_ref().map(|_| Effects::of(cx).link.next_number());
        *self = Self { value, names, version: number.map_or(Version::ABSENT, Version) };
        if self.value.is_some() { Outcome::Continue } else { Outcome::Stop }
    }
}

impl GenServer for Register {
    fn routes(routes: &mut Routes<Self>) {
        routes.call::<Get>().call::<Put>().cast::<Put>();
    }
}

impl HandleCall<Get> for Register {
    async fn call(&mut self, _: Get, reply: ReplyTo<Self>, _cx: &mut Cx<Self>) -> Outcome {
        reply.send(self.clone())
    }
}

impl HandleCall<Put> for Register {
    async fn call(
        &mut self,
        put: Put,
        reply: ReplyTo<Result<Version, Version>>,
        cx: &mut Cx<Self>,
    ) -> Outcome {
        if put.expected.is_some_and(|expected| expected != self.version) {
            return reply.send(Err(self.version));
        }
        let outcome = match keeping::with_unknown_fields(put, self, cx).await {
            Ok(put) => self.put(put, cx),
            Err(Obstacle::NeedsWriter) => {
                cx.keep_idempotency_key_unused();
                return reply.send(Err(self.version));
            }
            Err(obstacle) => return Outcome::fail(obstacle),
        };
        reply.send(Ok(self.version));
        outcome
    }
}

impl HandleCast<Put> for Register {
    async fn cast(&mut self, put: Put, cx: &mut Cx<Self>) -> Outcome {
        keeping::with_unknown_fields(put, self, cx).await.map_or_else(Outcome::fail, |put| self.put(put, cx))
    }
}
