//! Counts the rows of a query on the shards that have them.

use futures_util::future::join_all;
use netkernel::BoxFuture;
use shards::rows::Span;
use shards::{Route, ShardMap};

use super::row_reader::{Bounds, RowReader, routes};
use crate::error::Error;
use crate::format::encoding::ranges::Scan;
use crate::format::wire::{Counted, Operation, Table};

impl RowReader {
    /// The number of its selected rows, up to `limit`. The box keeps its code out of the crate that awaits it.
    pub(super) fn count(&self, limit: u64) -> BoxFuture<'static, Result<u64, Error>> {
        let mut reader = self.rewound();
        reader.selection.is_reverse = false;
        Box::pin(async move {
            let table = reader.table.clone()?.without_states();
            let scan = reader.client.system.scope(|| Scan::new(reader.model, reader.selection.clone()));
            let Some(spans) = scan.map_err(Error::invalid)?.exact_spans() else {
                reader.table = Ok(table);
                return reader.count_by_reading(limit).await;
            };
            loop {
                let store = reader.client.shards(reader.client.deadline(reader.timeout)).await?;
                match reader.count_in(store, &table, &spans, limit).await {
                    Err(_) if reader.client.is_outdated(&store) => {}
                    count => return count,
                }
            }
        })
    }

    /// Each round asks all shards that have more.
    async fn count_in(
        &self,
        store: ShardMap,
        table: &Table,
        spans: &[Span],
        limit: u64,
    ) -> Result<u64, Error> {
        let mut count = 0;
        for span in spans {
            let mut rests =
                Vec::from_iter(routes(store, table).into_iter().map(|route| (route, span.clone())));
            while count < limit && !rests.is_empty() {
                let asked = rests.iter().map(|(route, rest)| self.ask(*route, table, rest, limit - count));
                let answers = join_all(asked).await;
                for ((_, rest), answer) in rests.iter_mut().zip(answers) {
                    let Counted { rows, next } = answer?;
                    count += rows;
                    rest.advance(next);
                }
                rests.retain(|(_, rest)| !rest.is_empty());
            }
        }
        Ok(count.min(limit))
    }

    async fn ask(&self, route: Route, table: &Table, span: &Span, limit: u64) -> Result<Counted, Error> {
        let limit = u32::try_from(limit).unwrap_or(u32::MAX);
        let operation = Operation::Count { table: table.clone(), span: span.clone(), limit };
        let reply = self.client.send_to(route, &operation, self.client.deadline(self.timeout)).await?;
        let (counted, trailer) = postcard::take_from_bytes(&reply).map_err(|_| Error::UnreadableReply)?;
        if let Ok(Some(example)) = postcard::from_bytes(trailer) {
            let Self { selection, key_type, model, .. } = self;
            let bounds = Bounds { table, selection, key_type: *key_type, model: *model, last: None };
            self.client.system.scope(|| bounds.check(example))?;
        }
        Ok(counted)
    }

    /// For a range of variants, dates or floats. Only the caller has the type that orders them.
    async fn count_by_reading(mut self, limit: u64) -> Result<u64, Error> {
        let mut count = 0;
        while count < limit {
            let wanted = usize::try_from(limit - count).map_or(PAGE_ROWS, |left| left.min(PAGE_ROWS));
            self.read(wanted, wanted).await?;
            if self.taken.is_empty() {
                break;
            }
            count += self.taken.len() as u64;
            self.pass(self.taken.len());
        }
        Ok(count)
    }
}

const PAGE_ROWS: usize = 1_024;
