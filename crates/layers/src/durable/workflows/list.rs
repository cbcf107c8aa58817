//! Pages of runs. A list is a sequence of sections, each of which is one query of one kind's index.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::SystemTime;

use control::{Failure, ListRuns, RUNS_MAX, RunInfo, RunPage};
use durable::{KindInfo, Query};
use futures_util::{StreamExt, stream};
use serde::de::DeserializeOwned;
use workflow::{Error, Status};

use super::bottlenecks::Bottlenecks;
use super::info::undescribed;
use super::{named, not_spawned, now_ms, since_1970_ms};
use crate::durable::DurableLayer;
use crate::durable::names::{failure, invalid};

/// The runs of one kind with a status, or else with the list's label.
#[derive(Clone, Copy)]
pub(super) struct Section<'a> {
    pub(super) status: Option<Status>,
    pub(super) kind: &'a KindInfo,
}

impl DurableLayer {
    pub(super) async fn list_runs(self: Arc<Self>, command: ListRuns) -> Result<RunPage, Failure> {
        let (kinds, mut page) = (self.workflow_kinds().await?, RunPage::default());
        let (limit, label) = (command.limit.clamp(1, RUNS_MAX) as usize, command.label.as_deref());
        let start = command.after.as_deref().map(parsed).transpose()?;
        let mut cursor = None;
        for section in sections(&command, &kinds)? {
            // A section's kind may have gone since the previous page.
            let after = match start {
                Some((place, _)) if section.place() < place => continue,
                Some((place, after)) if section.place() == place => Some(after),
                _ => None,
            };
            let (runs, wanted) = (self.runs(&section.kind.name), limit - page.runs.len());
            let Rows { keys, last, has_more } = match section.status {
                Some(status) if status.has_ended() => rows(runs.list(status).rev(), after, wanted).await?,
                Some(status) => rows(runs.list(status), after, wanted).await?,
                None => rows(runs.labelled(label.unwrap_or_default()), after, wanted).await?,
            };
            page.runs.extend(self.described(section, keys).await);
            cursor = last.map(|last| section.cursor(&last)).or(cursor);
            if has_more {
                page.next = cursor;
                break;
            }
        }
        (page.kinds, page.now_ms) = (kinds.into_iter().map(|kind| kind.name).collect(), now_ms());
        Ok(page)
    }

    /// A run that cannot describe itself is listed with what the index knows.
    pub(super) async fn described(
        &self,
        section: Section<'_>,
        keys: Vec<(SystemTime, String)>,
    ) -> Vec<RunInfo> {
        let (kind, runs) = (&section.kind.name, &self.runs(&section.kind.name));
        let bottlenecks = &Bottlenecks::new(self.service.caller());
        let describe = |(time, key): (SystemTime, String)| async move {
            let obstacle = match section.kind.is_spawned {
                true => match runs.key(&key).describe().await {
                    Ok(summary) => return Some(brief(bottlenecks.run_info(kind, &key, summary).await)),
                    Err(Error::NotFound) => return None,
                    Err(error) => error.to_string(),
                },
                false => not_spawned(kind),
            };
            let mut info = undescribed(kind, &key, obstacle);
            info.status = section.status.map(|status| status.to_string());
            info.started_ms = section.status.map(|_| since_1970_ms(time));
            Some(info)
        };
        stream::iter(keys)
            .map(describe)
            .buffered(CALLS_AT_ONCE)
            .filter_map(std::future::ready)
            .collect()
            .await
    }
}

/// Sections are listed in this order.
type Place<'a> = (Option<Status>, &'a str);

impl Section<'_> {
    fn place(&self) -> Place<'_> {
        (self.status, &self.kind.name)
    }

    fn cursor(&self, of_query: &str) -> String {
        format!("{}/{}/{of_query}", self.status.map_or(LABELLED, Status::name), self.kind.name)
    }
}

fn parsed(cursor: &str) -> Result<(Place<'_>, &str), Failure> {
    let parts = || {
        let (status, rest) = cursor.split_once('/')?;
        let (kind, of_query) = rest.split_once('/')?;
        Some(((if status == LABELLED { None } else { Some(status_named(status).ok()?) }, kind), of_query))
    };
    parts().ok_or_else(|| invalid("the cursor is not one that a list of runs has printed"))
}

fn sections<'a>(command: &ListRuns, kinds: &'a [KindInfo]) -> Result<Vec<Section<'a>>, Failure> {
    let kinds = match &command.kind {
        Some(name) => std::slice::from_ref(named(kinds, name)?),
        None => kinds,
    };
    let statuses = match (&command.status, &command.label) {
        (Some(_), Some(_)) => return Err(invalid("give a status or a label, not both")),
        (Some(status), None) => vec![Some(status_named(status)?)],
        (None, Some(_)) => vec![None],
        (None, None) => Status::ALL.iter().copied().map(Some).collect(),
    };
    let of = |status| kinds.iter().filter(|kind| kind.has_keys).map(move |kind| Section { status, kind });
    Ok(statuses.into_iter().flat_map(of).collect())
}

pub(super) fn status_named(name: &str) -> Result<Status, Failure> {
    Status::ALL.iter().copied().find(|status| status.name() == name).ok_or_else(|| {
        let names = Vec::from_iter(Status::ALL.iter().map(|status| status.name())).join(", ");
        invalid(format_args!("`{name}` is no status: expected one of {names}"))
    })
}

pub(super) struct Rows {
    pub(super) keys: Vec<(SystemTime, String)>,
    /// The query's cursor after the last of them.
    last: Option<String>,
    pub(super) has_more: bool,
}

pub(super) async fn rows<T: DeserializeOwned>(
    query: Query<(T, SystemTime), String>,
    after: Option<&str>,
    wanted: usize,
) -> Result<Rows, Failure> {
    let mut query = after.into_iter().fold(query, Query::after);
    let rows = query.take(wanted).await.map_err(failure)?;
    let keys: Vec<_> = rows.into_iter().map(|((_, time), key)| (time, key)).collect();
    let last = query.cursor();
    let has_more = keys.len() == wanted && !query.take(1).await.map_err(failure)?.is_empty();
    Ok(Rows { keys, last, has_more })
}

/// Bounds the size of a page.
fn brief(mut run: RunInfo) -> RunInfo {
    run.result = None;
    run.pending.sort_by_key(|pending| Reverse(pending.failures));
    run.pending.truncate(PENDING_MAX);
    run.schedule.iter_mut().for_each(|schedule| schedule.past.clear());
    run
}

const LABELLED: &str = "label";
const CALLS_AT_ONCE: usize = 64;
const PENDING_MAX: usize = 4;
