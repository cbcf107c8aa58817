//! Imports: states or calls in batches. It is for the command line.
//!
//! ```text
//!   command line                        a node                    each shard's leader
//!   asks for the `Target` ────────────────────────────────────▶  `describe`
//!   converts its cells to those types
//!   sends a `Batch` ──────────────────▶ divides it by shard ──▶  `reading`, `foreign`: the kind's type reads each row
//!                                                                `storing`: commits the states, or runs the calls
//! ```

mod describe;
mod foreign;
mod reading;
mod storing;

use std::sync::Arc;

use keyed::Key;
use netkernel::Responder;
use shards::Broken;

pub(crate) use self::describe::describe;
use crate::error::Error;
use crate::format::import::IMPORT_VERSION;
pub use crate::format::import::{Action, Batch, CollectionTarget, ImportRow, Outcome, Rejection, Target};
use crate::format::registers::KIND_PREFIX;
use crate::format::wire::{self, Reply};
use crate::kind::AnyKind;
use crate::leader::Leader;

/// Why a batch has no outcomes.
enum Stop {
    Broken,
    /// Its sender repeats it.
    Retry(Error),
    Failed(Error),
}

impl From<Broken> for Stop {
    fn from(Broken: Broken) -> Self {
        Self::Broken
    }
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

/// Answers with the outcome of each row, when they are committed.
pub(crate) async fn execute(leader: Arc<Leader>, batch: Batch, responder: Responder) -> Result<(), Broken> {
    let outcomes = netkernel::host::select! {
        biased;
        () = responder.cancelled() => return Ok(()),
        outcomes = outcomes(&leader, &batch, &responder) => outcomes,
    };
    match outcomes {
        Ok(outcomes) if batch.is_dry_run => Reply::done(&outcomes).send(responder),
        Ok(outcomes) => leader.reply(&mut leader.state(), responder, Reply::done(&outcomes)),
        Err(Stop::Retry(cause)) => Reply::Retry { leader: None, cause }.send(responder),
        Err(Stop::Failed(error)) => wire::reply(Err(error)).send(responder),
        Err(Stop::Broken) => return Err(Broken),
    }
    Ok(())
}

async fn outcomes(leader: &Arc<Leader>, batch: &Batch, responder: &Responder) -> Result<Vec<Outcome>, Stop> {
    if !leader.has_version(IMPORT_VERSION)? {
        return Err(Stop::Retry(leader.lacks_version("imports", IMPORT_VERSION)));
    }
    let kind = importable(leader, &batch.kind, !matches!(batch.action, Action::Call { .. }))?;
    let keys = batch.rows.iter().map(|row| Key::new(&batch.kind, &row.key));
    let keys = keys.collect::<Result<Vec<_>, _>>().map_err(Error::from)?;
    if !keys.iter().all(|key| leader.owns(key)) {
        return Err(Error::invalid("a key belongs to another shard").into());
    }
    let outcome =
        |checked: Result<(), Rejection>| checked.map_or_else(Outcome::Rejected, |()| Outcome::Valid);
    let shard = storing::Shard { leader, kind: &*kind, responder };
    match &batch.action {
        Action::Call { method, is_cast } => {
            let messages = Vec::from_iter(batch.rows.iter().map(|row| reading::message(method, row)));
            if !batch.is_dry_run {
                return shard.call_all(&keys, &batch.rows, messages, *is_cast).await;
            }
            let checked = reading::check_calls(leader, &*kind, &keys, messages, *is_cast).await?;
            Ok(checked.into_iter().map(outcome).collect())
        }
        Action::Insert | Action::Replace => {
            let states = reading::states(&leader.node, &*kind, &batch.rows).await?;
            if !batch.is_dry_run {
                return shard.store_all(&keys, &batch.rows, states, batch.action == Action::Replace).await;
            }
            Ok(states.into_iter().map(|state| outcome(state.map(drop))).collect())
        }
    }
}

fn importable(leader: &Leader, name: &str, takes_states: bool) -> Result<Arc<dyn AnyKind>, Error> {
    if name.starts_with(KIND_PREFIX) {
        return Err(Error::invalid("registers cannot be imported"));
    }
    let kind = leader.node.kind(name)?;
    if takes_states && kind.options().forbids_put_back {
        return Err(Error::invalid(format_args!("an imported state of `{name}` would repeat or lose work")));
    }
    Ok(kind)
}
