//! All members' reports on themselves and on each other. [`doctor`](crate::doctor) and `why` are functions of a survey.
//!
//! The connected node forwards the queries. A member that it has no link to is queried directly, so that a broken link
//! is seen from both ends.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clusterluck::control::{
    self, Failure, MemberInfo, NodeInfo, NodeReport, NodeStatus, Place, Recipient, WatchedEvent,
};
use clusterluck::metrics::Metric;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::args::Options;
use crate::client::Session;
use crate::output::Format;
use crate::render::text::place;

/// The members that one node knows, by id.
pub(crate) struct Survey {
    pub(crate) ring: String,
    /// The node that listed the members, and forwarded the queries.
    pub(crate) by: String,
    /// The options that connect to that node.
    pub(crate) way: Options,
    pub(crate) at: Instant,
    pub(crate) members: BTreeMap<String, Surveyed>,
    /// The problems of workflows that no single member has.
    pub(crate) workflows: Vec<control::Finding>,
}

/// A member, and its report if it answered.
pub(crate) struct Surveyed {
    pub(crate) node: NodeInfo,
    pub(crate) said: Option<Reported>,
    /// It has rejected the query as unknown, so it runs a release that is no longer supported.
    pub(crate) has_rejected: bool,
}

/// A node's report.
pub(crate) struct Reported {
    pub(crate) report: NodeReport,
    pub(crate) members: BTreeMap<String, MemberInfo>,
    pub(crate) fingerprint: String,
    pub(crate) metrics: Vec<Metric>,
    /// The status of its layers.
    pub(crate) status: NodeStatus,
    /// Its events, oldest first.
    pub(crate) events: Vec<RecordedEvent>,
    pub(crate) at: Instant,
    /// The position of its next event.
    pub(crate) place: Option<Place>,
}

/// An event, and when it was reported. Later surveys keep it, and request only newer events.
#[derive(Clone)]
pub(crate) struct RecordedEvent {
    pub(crate) at: Instant,
    pub(crate) event: Arc<WatchedEvent>,
}

impl Survey {
    /// Queries all members that the node of these options knows.
    pub(crate) async fn take(options: &Options, format: Format) -> Result<Self> {
        Ok(Entry::of(options.clone(), format, None).await?.ask_all(None).await)
    }

    /// Repeats the survey. If the forwarding member is down, the first other member that answers takes over.
    pub(crate) async fn again(self: &Arc<Self>, options: &Options, format: Format) -> Result<Self> {
        let others = self.members.iter().filter(|(id, _)| **id != self.by);
        let others = others.filter_map(|(_, member)| options.of(&member.node).ok());
        let mut entries = JoinSet::new();
        entries.spawn(Entry::of(self.way.clone(), format, Some(Arc::clone(self))));
        for way in others.chain([options.clone()]) {
            let before = Arc::clone(self);
            entries.spawn(async move {
                tokio::time::sleep(HEAD_START).await;
                Entry::of(way, format, Some(before)).await
            });
        }
        let mut first_failure = None;
        while let Some(entry) = entries.join_next().await {
            match entry? {
                Ok(entry) => return Ok(entry.ask_all(Some(self)).await),
                Err(error) => drop(first_failure.get_or_insert(error)),
            }
        }
        Err(first_failure.context("no member was queried")?)
    }

    /// A member's report, if it answered.
    pub(crate) fn on(&self, id: &str) -> Option<&Reported> {
        self.members.get(id)?.said.as_ref()
    }

    /// The members that answered, with their reports.
    pub(crate) fn said(&self) -> impl Iterator<Item = (&str, &Reported)> {
        self.members.iter().filter_map(|(id, member)| Some((id.as_str(), member.said.as_ref()?)))
    }

    /// The members that did not answer.
    pub(crate) fn silent(&self) -> Vec<&str> {
        self.members.iter().filter(|(_, member)| member.said.is_none()).map(|(id, _)| id.as_str()).collect()
    }

    /// The responding members' views of a member.
    pub(crate) fn views<'a>(&'a self, of: &'a str) -> impl Iterator<Item = (&'a str, &'a MemberInfo)> {
        self.said().filter_map(move |(id, said)| Some((id, said.members.get(of)?)))
    }

    /// The age of the latest such event about a member, according to any member.
    pub(crate) fn last(&self, event: &str, about: &str) -> Option<Duration> {
        let ages = self.said().filter_map(|(_, said)| said.ages(event, about).min());
        ages.min()
    }
}

impl Surveyed {
    /// Its address.
    pub(crate) fn address(&self) -> String {
        place(&self.node)
    }
}

/// A responding member that forwards queries to the others.
struct Entry {
    way: Options,
    session: Session,
    ring: String,
    said: Reported,
}

impl Entry {
    async fn of(way: Options, format: Format, before: Option<Arc<Survey>>) -> Result<Self> {
        let session = Session::open(&way, format).await?;
        let known = before.as_ref().and_then(|before| before.on(session.node_id()));
        let said = said(&session, None, known).await?;
        let ring = said.report.ring.clone().ok_or(Failure::NotInRing)?;
        if let Some(before) = &before {
            let id = session.node_id();
            ensure!(ring == before.ring, "`{id}` is now in ring `{ring}`, not in `{}`", before.ring);
        }
        Ok(Self { way, session, ring, said })
    }

    async fn ask_all(self, before: Option<&Arc<Survey>>) -> Survey {
        let Self { way, session, ring, said } = self;
        let places = Semaphore::new(AT_ONCE);
        let others = said.members.values().filter(|member| member.node.id != session.node_id());
        let surveyed = others.map(|member| async {
            let _place = places.acquire().await;
            let before = before.and_then(|before| before.on(&member.node.id));
            let said = Box::pin(ask(&way, &session, member, before)).await;
            let failure = said.as_ref().err().and_then(anyhow::Error::downcast_ref);
            let has_rejected = matches!(failure, Some(Failure::UnknownCommand { .. }));
            (member.node.id.clone(), Surveyed { node: member.node.clone(), said: said.ok(), has_rejected })
        });
        let mut members: BTreeMap<_, _> = all(surveyed).await.into_iter().collect();
        let by = session.node_id().to_owned();
        members.insert(
            by.clone(),
            Surveyed { node: said.report.node.clone(), said: Some(said), has_rejected: false },
        );
        let mut survey = Survey { ring, by, way, at: Instant::now(), members, workflows: Vec::new() };
        survey.workflows = Box::pin(check_workflows(&survey, &session)).await.unwrap_or_default();
        session.close().await;
        survey
    }
}

/// Asks one member that supports workflows and sees a leader for every shard. Otherwise the query would only wait.
async fn check_workflows(survey: &Survey, session: &Session) -> Option<Vec<control::Finding>> {
    let entry = survey.on(&survey.by)?;
    let (id, _) = [(survey.by.as_str(), entry)].into_iter().chain(survey.said()).find(|(_, said)| {
        said.metrics.iter().any(|metric| metric.name == "clusterluck_workflow_runs_paused")
            && said.metric("durable_up") > 0.0
            && said.metric("durable_shards_unavailable") == 0.0
    })?;
    let member = (&survey.members.get(id)?.node, entry.reaches(id)?);
    let checked = crate::activity::ask(&survey.way, session, member, &control::CheckWorkflows {}).await;
    Some(checked.unwrap_or_else(|error| {
        let (problem, advice) = (
            format!("did not check its workflows: {error:#}"),
            "run `clusterluck doctor` again, with a longer `--timeout`",
        );
        vec![control::Finding::new(
            "workflows-unchecked",
            control::Severity::Warning,
            "the store",
            problem,
            advice,
        )]
    }))
}

impl Reported {
    /// The ages of such events about a member.
    pub(crate) fn ages<'a>(&'a self, event: &'a str, about: &'a str) -> impl Iterator<Item = Duration> + 'a {
        let events = self.events().filter(move |(_, told)| told.event == event);
        events.filter(move |(_, told)| told.node.as_deref() == Some(about)).map(|(age, _)| age)
    }

    /// Its events with their ages, oldest first.
    pub(crate) fn events(&self) -> impl DoubleEndedIterator<Item = (Duration, &WatchedEvent)> {
        let since = |told: &RecordedEvent| self.at.saturating_duration_since(told.at);
        self.events
            .iter()
            .map(move |told| (since(told) + Duration::from_millis(told.event.age_ms), &*told.event))
    }

    /// How long a member's address has been unreachable, according to this node.
    pub(crate) fn unreachable_for(&self, member: &str) -> Option<Duration> {
        let since = self.ages("link_up", member).min().unwrap_or(Duration::MAX);
        self.ages("link_unreachable", member).filter(|age| *age < since).max()
    }

    /// The value of a metric that has a single sample.
    pub(crate) fn metric(&self, name: &str) -> f64 {
        self.samples(name).map(|(_, value)| value).sum()
    }

    /// The samples of a metric with their labels, in order.
    pub(crate) fn samples<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (Vec<&'a str>, f64)> {
        let metrics = self
            .metrics
            .iter()
            .filter(move |metric| metric.name.strip_prefix("clusterluck_").is_some_and(|of| of == name));
        metrics
            .flat_map(|metric| &metric.samples)
            .map(|sample| (sample.labels.iter().map(|(_, value)| value.as_str()).collect(), sample.value))
    }

    /// The error of its last attempt to connect to a member, if that failed.
    pub(crate) fn failure(&self, member: &str) -> Option<&str> {
        let mut failures = self.samples("link_failure");
        failures.find_map(|(labels, _)| match labels[..] {
            [peer, reason] if peer == member => Some(reason),
            _ => None,
        })
    }

    /// Whether it has a link to a member, if it knows that member.
    pub(crate) fn reaches(&self, member: &str) -> Option<bool> {
        Some(self.members.get(member)?.connected)
    }

    pub(crate) fn ids(&self) -> BTreeSet<&str> {
        self.members.keys().map(String::as_str).collect()
    }
}

/// Queries a member via the forwarding node if they have a link, or else directly.
async fn ask(
    options: &Options,
    session: &Session,
    member: &MemberInfo,
    before: Option<&Reported>,
) -> Result<Reported> {
    let half = options.timeout / 2;
    let passed = async {
        let said = said(session, Some(Recipient::Node(member.node.id.clone())), before);
        tokio::time::timeout(half, said).await.context("it did not answer in time")?
    };
    let there = async {
        let mut options = options.of(&member.node)?;
        options.timeout = half;
        let session = Session::open(&options, session.format).await?;
        let said = tokio::time::timeout(half, said(&session, None, before)).await;
        session.close().await;
        said.context("it did not answer in time")?
    };
    // Without a link, the query would only wait, and count as a dropped message.
    if member.connected
        && let Ok(said) = passed.await
    {
        return Ok(said);
    }
    there.await
}

async fn said(session: &Session, to: Option<Recipient>, before: Option<&Reported>) -> Result<Reported> {
    let from = before.and_then(|before| before.place);
    let control::Observation { report, members, fingerprint, metrics, watched, status, .. } =
        session.ask_on(to, &control::Observe { from }).await?;
    let status = status.unwrap_or_default();
    let (at, place) = (Instant::now(), Some(watched.place));
    // Clients connect and disconnect often, and would displace the events of members.
    let is_of_member = |event: &WatchedEvent| event.details.get("role").is_none_or(|role| role != "client");
    let events = watched
        .events
        .into_iter()
        .filter(is_of_member)
        .map(|event| RecordedEvent { at, event: Arc::new(event) });
    let known = before.into_iter().flat_map(|before| &before.events).cloned();
    let mut events: Vec<RecordedEvent> = known.chain(events).collect();
    events.drain(..events.len().saturating_sub(EVENTS_MAX));
    let members = members.into_iter().map(|member| (member.node.id.clone(), member)).collect();
    Ok(Reported { report, members, fingerprint, metrics, status, events, at, place })
}

/// Awaits all of them concurrently.
pub(crate) async fn all<T>(futures: impl Iterator<Item = impl Future<Output = T>>) -> Vec<T> {
    let mut under_way: Vec<_> = futures.map(|future| (Box::pin(future), None)).collect();
    std::future::poll_fn(|context| {
        let mut is_over = true;
        for (future, outcome) in under_way.iter_mut().filter(|(_, outcome)| outcome.is_none()) {
            match Pin::new(future).poll(context) {
                Poll::Ready(done) => *outcome = Some(done),
                Poll::Pending => is_over = false,
            }
        }
        if is_over { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    under_way.into_iter().filter_map(|(_, outcome)| outcome).collect()
}

/// The number of concurrent queries. Each unreachable member uses its whole timeout.
const AT_ONCE: usize = 64;
/// The number of events that a node retains.
const EVENTS_MAX: usize = 1_024;
/// Far longer than a healthy member takes to answer.
const HEAD_START: Duration = Duration::from_secs(1);
