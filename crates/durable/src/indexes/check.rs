//! Finds an index whose function has changed. Each new leader compares the entries with the states, because no name shows that.

use bytes::Bytes;
use genserver::Tagged;
use netkernel::host::{self, Limit};
use shards::rows::{Page, Span};
use shards::{Broken, encode};

use crate::format::rows::Expiring;
use crate::format::rows::indexes::{of_key, registration};
use crate::format::rows::turns::{parse_state, state as state_row};
use crate::kind::AnyKind;
use crate::leader::Leader;
use crate::leader::reads::prefetch;

/// The lists of index entries that belong to a page of states.
pub(super) async fn prefetch_entries(leader: &Leader, states: &Page) -> Result<(), Broken> {
    let keys = states.rows.iter().filter_map(|(row, _)| parse_state(row));
    prefetch(leader, keys.map(|key| of_key(&key)).collect()).await
}

/// Compares the first states of a span, and advances it. If an index differs, it becomes incomplete, and the span empty: its build
/// brings all indexes of the kind up to date.
pub(super) async fn check_page(
    leader: &Leader,
    name: &str,
    kind: &dyn AnyKind,
    span: &mut Span,
) -> Result<(), Broken> {
    let (health, reading) = (&leader.term.health, leader.state().gate.read(span.clone(), PAGE_ROWS.get()));
    let page = reading.page().await?;
    prefetch_entries(leader, &page).await?;
    span.advance(page.next);
    for (row, value) in page.rows {
        let stored = health.decode::<Expiring<Tagged>>(&value)?.value;
        let Ok((values, _)) = kind.examine(&leader.node.system, &stored) else { continue };
        let state = &mut *leader.state();
        if state.gate.get::<Expiring<Tagged>>(&row)?.is_none_or(|current| current.value != stored) {
            continue;
        }
        let entries: Vec<(u64, Bytes)> =
            state.gate.get(&of_key(&health.parsed(parse_state(&row))?))?.unwrap_or_default();
        let mut writes = Vec::new();
        for (index_name, wanted) in &values {
            let registered =
                state.indexes.registered.get_mut(name).and_then(|indexes| indexes.get_mut(index_name));
            let Some(index) = registered.filter(|index| index.version == kind.version()) else { continue };
            let is_built = index.next.as_ref().is_none_or(|next| row < *next);
            if is_built
                && !entries.iter().filter(|(id, _)| *id == index.id).map(|(_, value)| value).eq(wanted)
            {
                host::reached("the function of an index has changed");
                tracing::info!(
                    kind = name,
                    index = index_name,
                    "an index is built again, because its function has changed"
                );
                index.next = Some(state_row(&format!("{name}/")));
                writes.push((registration(name, index_name), Some(encode(index))));
            }
        }
        if !writes.is_empty() {
            leader.submit(state, writes, []);
            span.advance(None);
            break;
        }
    }
    Ok(())
}

const PAGE_ROWS: Limit = Limit::new("states of a page of an index's check", 256, 1);
