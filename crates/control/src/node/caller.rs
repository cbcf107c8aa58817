//! Lets a command confirm that its caller has not given up.
//!
//! A command may start long after it was sent, for example at a node that was paused, and its cancellation may be stuck in the
//! network. Its deadline does not help, because that counts from its arrival. But a cancellation precedes the answer to any
//! later ping.

use netkernel::{Kernel, Net, NodeId, Responder};
use tokio::sync::{mpsc, oneshot};

/// The sender of a command.
#[derive(Debug, Clone)]
pub struct Caller(mpsc::Sender<oneshot::Sender<()>>);

/// The calls of [`Caller::waits`] that have no answer yet.
pub(crate) struct Questions(mpsc::Receiver<oneshot::Sender<()>>);

impl Caller {
    pub(crate) fn new() -> (Self, Questions) {
        let (sender, receiver) = mpsc::channel(QUESTIONS_MAX);
        (Self(sender), Questions(receiver))
    }

    /// Whether it was still waiting for the answer at some moment after this call began. That takes a round trip.
    pub async fn waits(&self) -> bool {
        let (question, confirmed) = oneshot::channel();
        self.0.send(question).await.is_ok() && confirmed.await.is_ok()
    }
}

impl Questions {
    /// Answers questions until it is dropped. Concurrent questions share a ping.
    pub(crate) async fn answer<T>(mut self, kernel: &Kernel, caller: &NodeId, call: &Responder) -> T {
        let mut questions = Vec::new();
        while self.0.recv_many(&mut questions, QUESTIONS_MAX).await > 0 {
            let waits = kernel.ping(caller, call.remaining()).await.is_ok() && !call.is_cancelled();
            for question in questions.drain(..).filter(|_| waits) {
                let _abandoned = question.send(());
            }
        }
        std::future::pending().await
    }
}

/// Further questions wait for room.
const QUESTIONS_MAX: usize = 256;
