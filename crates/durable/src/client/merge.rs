//! Merges the ordered pages of several shards.

use std::collections::VecDeque;

use bytes::Bytes;
use futures_util::future::join_all;
use shards::Route;
use shards::rows::{Page, Span};
use tokio::time::Instant;

use super::Client;
use crate::error::Error;
use crate::format::wire::Operation;

#[derive(Debug, Default)]
pub(super) struct Merge {
    shards: Vec<Shard>,
    is_reverse: bool,
}

#[derive(Debug)]
struct Shard {
    route: Route,
    page: VecDeque<(Bytes, Bytes)>,
    /// What lies beyond `page`.
    rest: Span,
    /// How many pages it has given.
    pages: u32,
}

impl Merge {
    pub(super) fn new(routes: impl IntoIterator<Item = Route>, span: &Span) -> Self {
        let shard = |route| Shard { route, page: VecDeque::new(), rest: span.clone(), pages: 0 };
        Self { shards: routes.into_iter().map(shard).collect(), is_reverse: span.is_reverse }
    }

    pub(super) fn shards(&self) -> usize {
        self.shards.len()
    }

    /// Whether the next row may be one that is not fetched yet.
    pub(super) fn must_fetch(&self) -> bool {
        self.shards.iter().any(Shard::is_unread)
    }

    /// The next row, unless it [must fetch](Self::must_fetch) first. `None` at the end.
    pub(super) fn pop(&mut self) -> Option<(Bytes, Bytes)> {
        let pages = self.shards.iter_mut().map(|shard| &mut shard.page).filter(|page| !page.is_empty());
        let order = |one: &&mut VecDeque<_>, other: &&mut VecDeque<_>| one.front().cmp(&other.front());
        let first = if self.is_reverse { pages.max_by(order) } else { pages.min_by(order) };
        first?.pop_front()
    }

    /// Reads a page of each shard that has none, from all at once. `request` gets a shard's rest, and its number of pages so far.
    pub(super) async fn fetch(
        &mut self,
        client: &Client,
        request: impl Fn(&Span, u32) -> Operation,
        deadline: Instant,
    ) -> Result<(), Error> {
        self.fetch_checked(client, request, deadline, |_| Ok(())).await
    }

    /// Like [`fetch`](Self::fetch). `check` gets any key that a shard has in an index or a map, and its error discards all pages.
    pub(super) async fn fetch_checked(
        &mut self,
        client: &Client,
        request: impl Fn(&Span, u32) -> Operation,
        deadline: Instant,
        check: impl Fn(&[u8]) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let unread: Vec<_> = self.shards.iter_mut().filter(|shard| shard.is_unread()).collect();
        let requests: Vec<_> =
            unread.iter().map(|shard| (shard.route, request(&shard.rest, shard.pages))).collect();
        let replies = requests.iter().map(|(route, request)| client.send_to(*route, request, deadline));
        let mut pages = Vec::new();
        for reply in join_all(replies).await {
            let reply = reply?;
            let (page, trailer) =
                postcard::take_from_bytes::<Page>(&reply).map_err(|_| Error::UnreadableReply)?;
            if let Ok(Some(example)) = postcard::from_bytes(trailer) {
                check(example)?;
            }
            pages.push(page);
        }
        for (shard, page) in unread.into_iter().zip(pages) {
            shard.rest.advance(page.next);
            shard.page = page.rows.into();
            shard.pages = shard.pages.saturating_add(1);
        }
        Ok(())
    }
}

impl Shard {
    fn is_unread(&self) -> bool {
        self.page.is_empty() && !self.rest.is_empty()
    }
}
