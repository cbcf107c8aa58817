//! The kinds, indexes and streams of one shard.

use std::sync::Arc;

use netkernel::Responder;
use shards::Broken;

use crate::catalog::{Catalog, IndexInfo, KindInfo, add_kinds};
use crate::format::registers::KIND_PREFIX;
use crate::format::rows::end_of;
use crate::format::rows::turns::{parse_state, state as state_row};
use crate::format::wire::Reply;
use crate::leader::Leader;

/// Answers with the catalog of one shard.
pub(crate) async fn answer(leader: Arc<Leader>, responder: Responder) -> Result<(), Broken> {
    let mut kinds = Vec::new();
    let info = |name: &str, is_spawned, has_keys| {
        let declared = leader.node.declared_kind(name);
        let declared = declared.iter().flat_map(|kind| kind.indexes()).map(|name| (name.to_owned(), false));
        let state = leader.state();
        let is_complete = |index: &str| state.indexes.complete(&leader.node, (name, index), None).is_some();
        let stored = state.indexes.of_kind(name).map(|(index, _)| (index.clone(), is_complete(index)));
        let indexes = std::collections::BTreeMap::from_iter(declared.chain(stored));
        let indexes =
            indexes.into_iter().map(|(name, is_complete)| IndexInfo { name, is_complete }).collect();
        KindInfo { name: name.to_owned(), is_spawned, has_keys, indexes }
    };
    add_kinds(&mut kinds, leader.node.declared_kinds().iter().map(|name| info(name, true, false)).collect());
    let (mut from, end) = (state_row(""), end_of(&state_row("")));
    while let Some((row, _)) = leader.first(from, &end).await?.filter(|_| kinds.len() < KINDS_MAX) {
        let key = leader.term.health.parsed(parse_state(&row))?;
        from = end_of(&state_row(&format!("{}/", key.kind())));
        match key.kind().starts_with(KIND_PREFIX) {
            true => from = end_of(&state_row(KIND_PREFIX)),
            false => add_kinds(&mut kinds, vec![info(key.kind(), false, true)]),
        }
    }
    let mut state = leader.state();
    let catalog = Catalog { kinds, streams: state.streams.infos(&leader.node) };
    leader.reply(&mut state, responder, Reply::done(&catalog));
    Ok(())
}

const KINDS_MAX: usize = 1_024;
