//! Finds an index whose function has changed. Each new leader compares the entries with the states, because no name shows that.

use genserver::Tagged;
use keyed::Key;
use netkernel::host::{self, Limit};
use shards::rows::{Page, Span};
use shards::{Broken, Unread, encode};

use super::Entries;
use crate::format::rows::Expiring;
use crate::format::rows::indexes::{of_key, registration};
use crate::format::rows::turns::{parse_state, state as state_row};
use crate::kind::AnyKind;
use crate::leader::{Cached, Leader};

/// Prefetches what [`entries_of`] reads for a page of states.
pub(super) async fn prefetch_entries(leader: &Leader, states: &Page) -> Result<(), Broken> {
    let keys = states.rows.iter().filter_map(|(row, _)| parse_state(row));
    let rows = keys.flat_map(|key| [state_row(key.as_str()), of_key(&key)]).collect();
    leader.prefetch(rows).await
}

/// The entries of a key, if it still has this state. A turn since has indexed its own state. One that only renewed the row has not.
pub(super) fn entries_of(cached: &Cached<'_>, key: &Key, state: &Tagged) -> Result<Option<Entries>, Unread> {
    let current = cached.get::<Expiring<Tagged>>(&state_row(key.as_str()))?;
    current.filter(|current| current.value == *state).map(|_| Entries::read(cached, key)).transpose()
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
        let key = health.parsed(parse_state(&row))?;
        let (mut state, entries) = leader.lock_with(|_, cached| entries_of(cached, &key, &stored)).await?;
        let Some(Entries(entries)) = entries else { continue };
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
            leader.submit(&mut state, writes, []);
            span.advance(None);
            break;
        }
    }
    Ok(())
}

const PAGE_ROWS: Limit = Limit::new("states of a page of an index's check", 256, 1);
