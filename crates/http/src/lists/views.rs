//! Pages of runs with their views.

use durable::Caller;
use durable::names::SortKey;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use workflow::names::ViewIndex;
use workflow::{Error, Status};

use super::VIEWS;
use super::paging::{Page, Paging, describe, in_time};
use crate::api::{Action, Api};
use crate::endpoint::{Answer, Endpoint};
use crate::openapi::Operation;
use crate::problem::{self, to_json};
use crate::request::Request;
use crate::schemas::Described;

impl Api {
    /// Lists `GET /views/{kind}/{index}`, which returns a page of runs with their statuses and views.
    ///
    /// It has the `prefix` and the pages of an [`index`](Self::index), and is authorized in the same way.
    pub fn view_index<V, K>(mut self, index: impl Described<ViewIndex<V, K>>) -> Self
    where
        V: Serialize + DeserializeOwned + Send + 'static,
        K: SortKey + Send,
    {
        let (index, view, _) = index.with_schemas();
        let describe = move |operation: &mut Operation<'_>| {
            let run = json!({
                "key": {"type": "string"},
                "status": {"type": "string", "enum": Status::ALL},
                "started_ms": {"type": "integer"},
                "view": operation.output(view),
            });
            let meaning = "Each `prefix` fixes a further element of the indexed value.";
            describe((&format!("list_{}", index.name()), meaning), &run, true, operation);
        };
        let store = self.store.clone();
        let serve = move |request| runs(store.clone(), index, request);
        self.add(Endpoint::new(Action::List, &[VIEWS, index.view().flow(), index.name()], describe, serve));
        self
    }
}

async fn runs<V: Serialize + DeserializeOwned, K: SortKey>(
    store: Caller,
    index: ViewIndex<V, K>,
    request: Request,
) -> Answer {
    let paging = Paging::of(&request)?;
    let mut listing = store.get(index).parsed_prefix(&paging.prefix::<K>(usize::MAX)?);
    if paging.reverse {
        listing = listing.rev();
    }
    if let Some(cursor) = &paging.after {
        listing = listing.after(cursor);
    }
    let mut items = match in_time(&request, listing.take(paging.limit)).await? {
        Err(Error::Store(error)) => return Err(paging.problem(error)),
        items => items?,
    };
    let next = listing.cursor().filter(|_| items.len() == paging.limit);
    // Each run is read after the index, and may belong to another tenant by then.
    let authorized = paging.prefix::<K>(1)?;
    items.retain(|run| index.values_of(run).iter().any(|value| authorized.matches(value)));
    Ok(problem::json(to_json(&Page { items, next, total: None })?))
}
