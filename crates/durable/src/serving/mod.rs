//! Serves the shards that this node leads. It is the one module that knows all features, and lists them once for each occasion.
//!
//! | occasion | place |
//! |---|---|
//! | a term begins | [`start`] |
//! | an entry is committed | [`release`] |
//! | a request arrives | `operations` |
//! | a shard splits | `splitting` |
//! | a backup begins | `backups` |
//! | a row expires | `expiry` |
//! | a status is read | `leaders` |

mod backups;
mod catalog;
mod expiry;
mod leaders;
mod operations;
mod outlook;
mod queries;
mod splitting;
#[cfg(test)]
pub(crate) mod testing;

use std::sync::Arc;

use netkernel::{BoxFuture, Refusal, Responder, Role};
use shards::{Broken, Leadership, Serving};

pub(crate) use self::leaders::Leaders;
use crate::books::Release;
use crate::changes::{backfill, epochs};
use crate::elements::garbage;
use crate::format::wire::Operation;
use crate::leader::Leader;
use crate::messages::{calls, outbox};
use crate::node::Node;
use crate::reminders::{failing, overdue, standby, timers};
use crate::transactions::{home, locks};
use crate::{consumers, indexes};

/// Begins a term: it continues what earlier leaders have left, and starts the tasks of all features.
fn start(node: Arc<Node>, term: Leadership) -> Result<Arc<Leader>, Broken> {
    let leader = Arc::new(Leader::load(node, term)?);
    if !leader.term.is_read_only {
        epochs::resume(&leader);
    }
    outbox::resume(&leader).inspect_err(|Broken| leader.stop())?;
    home::resume(&leader);
    if !leader.term.is_read_only {
        leader.spawn(timers::run(Arc::clone(&leader)));
        leader.spawn(failing::retry_once(Arc::clone(&leader)));
        leader.spawn(overdue::watch(Arc::clone(&leader)));
        leader.spawn(standby::take_over(Arc::clone(&leader)));
        leader.spawn(calls::withdraw_inherited(Arc::clone(&leader)));
        leader.spawn(expiry::run(Arc::clone(&leader)));
        leader.spawn(expiry::review(Arc::clone(&leader)));
        leader.spawn(consumers::start_all(Arc::clone(&leader)));
        leader.spawn(backfill::run(Arc::clone(&leader)));
    }
    leader.spawn(garbage::run(Arc::clone(&leader)));
    leader.spawn(indexes::build::run(Arc::clone(&leader)));
    leader.spawn(locks::watch(Arc::clone(&leader)));
    Ok(leader)
}

/// Runs what has waited for one entry.
fn release(leader: &Arc<Leader>, releases: Vec<Release>) {
    let mut decided = Vec::new();
    for release in releases {
        match release {
            Release::Reply(responder, reply) | Release::BackupStep(responder, reply) => {
                leader.term.reply(&reply, responder);
            }
            Release::Publish(publication) => leader.node.publish(publication),
            Release::Forward(target) => outbox::forward(leader, target),
            Release::Change(change) => leader.state().feed.iter_mut().for_each(|feed| feed.record(&change)),
            Release::Wake(key, due_ms) => leader.state().mailboxes.wake(leader, &key, due_ms),
            Release::Decided(attempt, held) => decided.push((attempt, held)),
            Release::Signal(sender) => drop(sender.send(())),
        }
    }
    home::announce_all(leader, decided);
}

impl Serving for Leader {
    fn commit(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move { self.commit_entries(|releases| release(&self, releases)).await })
    }

    fn handle(self: Arc<Self>, from: Role, operation: &[u8], responder: Responder) {
        match postcard::take_from_bytes(operation) {
            Ok((operation, _)) if Operation::is_internal(&operation) && from != Role::Node => {
                responder.refuse(Refusal::NotAllowed);
            }
            Ok((operation, trailer)) => operations::admit(&self, operation, trailer, responder),
            Err(_) => responder.refuse(Refusal::NoProc),
        }
    }

    fn end(&self) {
        self.stop();
    }

    fn duties_done(&self) -> BoxFuture<'_, Result<(), Broken>> {
        Box::pin(splitting::duties_done(self))
    }

    /// A prepared turn may wait for a transaction that still needs a turn here, so turns go on.
    fn drain(&self, is_draining: bool) {
        self.state().is_draining = is_draining;
    }

    fn is_drained(&self) -> bool {
        self.state().locks.any_prepared().is_none()
    }

    fn pause(&self, is_paused: bool) {
        self.set_paused(is_paused);
    }

    fn is_quiet(&self) -> bool {
        self.state().is_quiet()
    }
}
