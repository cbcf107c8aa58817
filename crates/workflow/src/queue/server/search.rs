//! Finds the ticket that gets the next permit. It is the first, unless that is a task which waits for another worker than the free ones.

use super::{Claimant, Line, QueueServer, ROWS_AT_ONCE, Standing};

impl QueueServer {
    /// It passes the first few tickets of the first few tenants in their order. Beyond those, any ticket is better than an idle slot.
    pub(super) async fn next_claimant(&mut self) -> Option<Claimant> {
        for count in [1, ORDERED_MAX] {
            for (_, tenant) in self.ready.range(..).take(count).await {
                let tickets = self.waiting.prefix(&tenant).take(count).await;
                if let Some((_, want)) = tickets.into_iter().find(|(_, want)| self.has_worker_for(want)) {
                    return Some(want);
                }
            }
        }
        let mut cursor = self.workers.as_mut()?.cursor.take();
        let found = self.search(&mut cursor).await;
        self.workers.as_mut()?.cursor = cursor;
        found
    }

    /// Reads some pages of all tickets. The next turn or heartbeat continues at the cursor, which is `None` after the last.
    async fn search(&self, cursor: &mut Option<Line>) -> Option<Claimant> {
        for _ in 0..PAGES_MAX {
            let page = match cursor.take() {
                Some(from) => self.waiting.range(from..).take(ROWS_AT_ONCE).await,
                None => self.waiting.range(..).take(ROWS_AT_ONCE).await,
            };
            let Some((line, want)) = page.iter().find(|(_, want)| self.has_worker_for(want)) else {
                *cursor = Some(page.get(ROWS_AT_ONCE - 1)?.0.clone());
                continue;
            };
            let tenant = &want.ticket.tenant;
            if let Standing::Ready(..) = self.tenants.get(tenant).await?.standing {
                *cursor = Some(line.clone());
                return Some(want.clone());
            }
            *cursor = Some((tenant.clone(), i64::MAX, 0, 0));
        }
        None
    }
}

/// In tenants, and in tickets of each.
const ORDERED_MAX: usize = 16;
/// In one turn. A backlog may have millions of tickets.
const PAGES_MAX: usize = 4;
