//! The store remembers the types that it has accepted, and a node runs no kind before it has compared its own with them.
//!
//! ```text
//!   declared ──▶ held ──▶ reads all shards ──▶ `verdict` ──▶ records itself on each ──▶ runs its kinds
//!                  ▲             └── one has this build as its latest ──────────────────▲
//!                  └── refused: asks again each second
//! ```
//!
//! `admission` is a node's task, and this module a leader's part.

pub(crate) mod admission;

use std::sync::Arc;

use netkernel::Responder;
use shards::Broken;

use crate::format::rows::end_of;
use crate::format::rows::turns::state as state_row;
use crate::format::schema::{Accepted, SCHEMAS_VERSION, SchemaChange, SchemaPage, SchemaRequest};
use crate::format::wire::{Reply, TURN_BYTES_MAX};
use crate::leader::Leader;

pub(crate) async fn answer(
    leader: Arc<Leader>,
    request: SchemaRequest,
    responder: Responder,
) -> Result<(), Broken> {
    let reply = match request {
        SchemaRequest::Read { from } => Reply::done(&read(&leader, &from).await?),
        SchemaRequest::Change { name, change } => Reply::done(&apply(&leader, &name, change).await?),
    };
    leader.reply(&mut leader.state(), responder, reply);
    Ok(())
}

async fn read(leader: &Leader, from: &str) -> Result<SchemaPage, Broken> {
    let (mut page, mut bytes) = (SchemaPage::default(), 0);
    for (name, accepted) in leader.state().schemas.all().filter(|(name, _)| name.as_str() >= from) {
        if bytes >= TURN_BYTES_MAX {
            page.next = Some(name.clone());
            break;
        }
        bytes += name.len() + accepted.bytes();
        page.names.push((name.clone(), accepted.clone(), false));
    }
    for (name, _, is_filled) in &mut page.names {
        *is_filled = has_keys(leader, name).await?;
    }
    Ok(page)
}

/// Returns whether it is stored.
async fn apply(leader: &Leader, name: &str, change: SchemaChange) -> Result<bool, Broken> {
    let is_valid = match &change {
        SchemaChange::Accept(schema) | SchemaChange::Replace(schema) => {
            keyed::Key::new(name, "any").is_ok() && schema.len() <= TURN_BYTES_MAX
        }
        SchemaChange::Remove | SchemaChange::Forget | SchemaChange::Waive(_) => {
            leader.state().schemas.get(name).is_some()
        }
    };
    // A refused node must be able to read a restored store before its reminders run.
    let is_allowed = !leader.term.is_read_only || matches!(change, SchemaChange::Waive(_));
    if !is_valid || !is_allowed || leader.version()? < SCHEMAS_VERSION {
        return Ok(false);
    }
    leader.room().await;
    leader.state().schemas.watch_writes(name);
    let had_keys = has_keys(leader, name).await?;
    let state = &mut *leader.state();
    let has_keys = had_keys || state.schemas.has_written(name);
    let write = state.schemas.change(name, |accepted| match change {
        SchemaChange::Replace(schema) if !has_keys => {
            accepted.builds.clear();
            accepted.accept(name, schema, has_keys);
        }
        SchemaChange::Accept(schema) | SchemaChange::Replace(schema) => {
            accepted.accept(name, schema, has_keys);
        }
        SchemaChange::Forget if !has_keys => *accepted = Accepted { is_removed: true, ..Accepted::default() },
        SchemaChange::Remove | SchemaChange::Forget => accepted.is_removed = true,
        SchemaChange::Waive(id) => accepted.waived = Some(id),
    });
    leader.submit(state, vec![write], []);
    Ok(true)
}

async fn has_keys(leader: &Leader, name: &str) -> Result<bool, Broken> {
    let first = state_row(&format!("{name}/"));
    Ok(leader.first(first.clone(), &end_of(&first)).await?.is_some())
}
