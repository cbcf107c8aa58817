//! A delayed start of a child, which does not block its supervisor.

use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker, ready};

use tokio::time::Instant;

use super::Supervisor;
use super::child::{AnyServer, Child, Launched, Starting};
use crate::attach::Attachment;
use crate::context::Cx;
use crate::error::StartError;
use crate::exit::{Exit, Stop};
use crate::lock::Lock;
use crate::trace;

/// A start that is attached to the supervisor as a stream of one item. Unlike a task, it cannot race with a handler that cancels it.
pub(super) struct Attempt {
    pub(super) number: u64,
    pub(super) stream: Attachment,
    /// `None` once it has ended.
    starting: Arc<Mutex<Option<Starting>>>,
    launched: Launched,
}

/// The result of the attempt with this number.
pub(super) struct Attempted {
    pub(super) number: u64,
    pub(super) result: Result<AnyServer, StartError>,
}

impl Attempt {
    /// Starts `child` at `due`.
    pub(super) fn begin(child: &Child, due: Instant, cx: &mut Cx<Supervisor>) -> Self {
        let system = cx.system().clone();
        let number = system.number();
        let launched = Launched::default();
        let start = child.start(cx, Arc::clone(&launched));
        let starting: Starting = Box::pin(trace::capture().run(async move {
            // A timer would round a start that is due up to the next millisecond.
            if due > Instant::now() {
                tokio::time::sleep_until(due).await;
            }
            if system.is_stopping() {
                return Err(StartError::ShuttingDown);
            }
            tokio::time::timeout(system.config().start_timeout, start)
                .await
                .unwrap_or(Err(StartError::Timeout))
        }));
        let starting = Arc::new(Mutex::new(Some(starting)));
        let shared = Arc::clone(&starting);
        let stream = cx.attach_poll(move |context| {
            let mut starting = shared.locked();
            let Some(future) = &mut *starting else { return Poll::Ready(None) };
            let result = ready!(future.as_mut().poll(context));
            *starting = None;
            Poll::Ready(Some(Attempted { number, result }))
        });
        Self { number, stream, starting, launched }
    }

    /// Ends the attempt. If it has launched a server, this waits for its exit, so that its name is free.
    pub(super) async fn cancel(self, stop: Stop) -> Option<Exit> {
        let starting = self.starting.locked().take();
        if self.launched.locked().is_none() {
            return None;
        }
        // Its `init` may just have returned. It must then handle its accepted messages, and terminate.
        let polled = starting.map(|mut future| future.as_mut().poll(&mut Context::from_waker(Waker::noop())));
        if let Some(Poll::Ready(Ok(server))) = polled {
            return Some(server.stop(stop).await);
        }
        let server = self.launched.locked().take()?;
        Some(server.stop(Stop::Now).await)
    }
}
