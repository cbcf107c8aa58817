//! Proposed commands, in the order of their arrival.
//!
//! The mesh delivers a node's requests in order. They are queued without an await in between, so a withdrawal never overtakes
//! the request that it withdraws.

use std::sync::Arc;

use bytes::Bytes;
use netcore::{Refusal, Responder, host};
use tokio::sync::mpsc;

use super::voter::Voter;
use crate::proto::{Command, Outcome};
use crate::wire::{Reply, encode};

pub(super) struct Proposal {
    command: Command,
    /// `None` for the leader's own commands, and for an `Ask`, whose caller waits in the state machine.
    responder: Option<Responder>,
}

impl Voter {
    /// Queues a command. The caller is answered when it is applied, or for an `Ask` when the lock is granted or denied.
    pub(crate) fn propose(&self, command: Command, responder: Responder) {
        if self.replica.leading().is_none() {
            return responder.reply(encode(&self.elsewhere()));
        }
        let Ok(slot) = self.proposals.try_reserve() else { return responder.refuse(Refusal::Overloaded) };
        let Command::Ask(ask) = &command else {
            return slot.send(Proposal { command, responder: Some(responder) });
        };
        // The caller is registered before the grant can come.
        let mut applied = self.state.current();
        applied.wait(ask.session, ask.request, responder);
        if !applied.agreed.locks.is_waiting(ask.session, ask.request) {
            slot.send(Proposal { command, responder: None });
        }
    }

    /// Queues a command of the leader itself, unless the queue is full.
    pub(super) fn propose_own(&self, command: Command) {
        let _full = self.proposals.try_send(Proposal { command, responder: None });
    }

    /// Writes all queued commands as one entry of the log, so that many callers share one write of the disks.
    pub(super) async fn write_proposals(self: Arc<Self>, mut queue: mpsc::Receiver<Proposal>) {
        let mut batch = Vec::new();
        while queue.recv_many(&mut batch, COMMANDS_MAX).await > 0 {
            let commands: Vec<&Command> = batch.iter().map(|proposal| &proposal.command).collect();
            let commands = encode(&commands);
            let outcomes = host::select! {
                outcomes = self.commit(commands) => outcomes.unwrap_or_default(),
                // The entry's fate may stay unknown until another leader is reachable.
                () = self.not_leading.notified() => Vec::new(),
            };
            let mut outcomes = outcomes.into_iter();
            batch.drain(..).for_each(|proposal| self.conclude(proposal, outcomes.next()));
        }
    }

    async fn commit(&self, commands: Bytes) -> Option<Vec<Outcome>> {
        let applied = self.replica.propose(self.replica.leading()?, commands).await;
        let (_, outcomes) = applied
            .inspect_err(|error| tracing::debug!(error = error.to_string(), "commands were not committed"))
            .ok()?;
        postcard::from_bytes(&outcomes).ok()
    }

    /// Answers a proposal's caller. Without an outcome it is sent to the next leader.
    fn conclude(&self, Proposal { command, responder }: Proposal, outcome: Option<Outcome>) {
        let responder = match command {
            Command::Ask(_) if outcome == Some(Outcome::Waiting) => None,
            Command::Ask(ask) => self.state.current().remove_waiter(ask.session, ask.request),
            _ => responder,
        };
        if let Some(responder) = responder {
            responder.reply(encode(&outcome.map_or_else(|| self.elsewhere(), Reply::Outcome)));
        }
    }
}

/// A command takes 300 bytes at most, so an entry has some 80 kB.
const COMMANDS_MAX: usize = 256;
/// Further commands are rejected, and their callers retry.
pub(super) const PROPOSALS_MAX: usize = 16_384;
