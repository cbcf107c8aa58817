//! Pages of runs. A list is a sequence of sections, each of which is one query of one kind's index.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use control::{Failure, ListRuns, RUNS_MAX, RunInfo, RunPage};
use durable::{KindInfo, Query};
use futures_util::{StreamExt, stream};
use serde::de::DeserializeOwned;
use workflow::{Error, Status, Summaries};

use super::bottlenecks::Bottlenecks;
use super::info::{run_info, undescribed};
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
        let mut has_states = true;
        for section in sections(&command, &kinds)? {
            // A section's kind may have gone since the previous page.
            let after = match start {
                Some((place, _)) if section.place() < place => continue,
                Some((place, after)) if section.place() == place => Some(after),
                _ => None,
            };
            let wanted = limit - page.runs.len();
            let mut ended = None;
            if let Some(status) = section.ended_status().filter(|_| has_states) {
                ended = self.ended_runs(&section.kind.name, status, after, wanted).await;
                has_states = ended.is_some();
            }
            let Listed { runs, last, has_more } = match ended {
                Some(listed) => listed,
                None => self.any_runs(section, label, after, wanted).await?,
            };
            page.runs.extend(runs);
            cursor = last.map(|last| section.cursor(&last)).or(cursor);
            if has_more {
                page.next = cursor;
                break;
            }
        }
        (page.kinds, page.now_ms) = (kinds.into_iter().map(|kind| kind.name).collect(), now_ms());
        Ok(page)
    }

    /// Reads the states of ended runs with their index, which saves a call for each.
    ///
    /// `None` after any error. A leader may be of an earlier release, or a state may be unreadable.
    async fn ended_runs(
        &self,
        kind: &str,
        status: Status,
        after: Option<&str>,
        wanted: usize,
    ) -> Option<Listed> {
        let list = self.runs(kind).list(status).rev().timeout(STATES_PATIENCE);
        let mut summaries = Summaries::new(after.into_iter().fold(list, Query::after));
        let mut runs = Vec::new();
        while runs.len() < wanted {
            let limit = (wanted - runs.len()).min(CALLS_AT_ONCE);
            let taken = summaries.take(limit).await.ok()?;
            let is_last = taken.len() < limit;
            for (key, summary) in taken {
                // Only its queue knows why a run waits there.
                let mut summary = summary.filter(|summary| summary.queue.is_none())?;
                summary.outcome.take_if(|outcome| outcome.is_ok());
                runs.push(brief(run_info(kind, &key, summary)));
            }
            if is_last {
                return Some(Listed { runs, last: summaries.cursor(), has_more: false });
            }
        }
        let last = summaries.cursor();
        let has_more = !summaries.take(1).await.ok()?.is_empty();
        Some(Listed { runs, last, has_more })
    }

    async fn any_runs(
        &self,
        section: Section<'_>,
        label: Option<&str>,
        after: Option<&str>,
        wanted: usize,
    ) -> Result<Listed, Failure> {
        let runs = self.runs(&section.kind.name);
        let Rows { keys, last, has_more } = match section.status {
            Some(status) if status.has_ended() => rows(runs.list(status).rev(), after, wanted).await?,
            Some(status) => rows(runs.list(status), after, wanted).await?,
            None => rows(runs.labelled(label.unwrap_or_default()), after, wanted).await?,
        };
        Ok(Listed { runs: self.described(section, keys).await, last, has_more })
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

/// The runs that one section adds to a page.
struct Listed {
    runs: Vec<RunInfo>,
    /// The query's cursor after the last of them.
    last: Option<String>,
    has_more: bool,
}

/// Sections are listed in this order.
type Place<'a> = (Option<Status>, &'a str);

impl Section<'_> {
    fn place(&self) -> Place<'_> {
        (self.status, &self.kind.name)
    }

    /// Its status, if its runs have ended and can describe themselves.
    fn ended_status(&self) -> Option<Status> {
        self.status.filter(|status| status.has_ended() && self.kind.is_spawned)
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
/// It also bounds the states in memory, each of which may have a large result.
const CALLS_AT_ONCE: usize = 64;
/// A leader of release 0.1.6 refuses to list states, which looks like an outage. A command waits for that only once.
const STATES_PATIENCE: Duration = Duration::from_secs(1);
const PENDING_MAX: usize = 4;
