//! Rates and latency over all members, from two rounds of their totals. `top` and the dashboard show them.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use clusterluck::control::{Activity, ActivityReport, Command, HotKeyInfo, MailboxInfo, NodeInfo, Recipient};
use clusterluck::netkernel::statistics::Histogram;

use crate::args::Options;
use crate::client::Session;
use crate::render::json::{document, each};
use crate::survey::all;

/// The last report of each member, or why there is none.
pub(crate) type Round = BTreeMap<String, Result<ActivityReport, State>>;

/// Whether a member's numbers are included.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum State {
    Measured,
    /// It has answered once. Rates need a second answer.
    New,
    Silent,
}

/// The rates between two rounds.
#[derive(Default)]
pub(crate) struct Rates {
    /// With the calls that its servers have received.
    pub(crate) members: BTreeMap<String, (State, Rate)>,
    /// By layer, name and operation. The busiest come first, and idle ones are left out.
    pub(crate) series: Vec<([String; 3], Rate)>,
    /// With the id of the member. The hottest come first.
    pub(crate) hot_keys: Vec<(String, HotKeyInfo)>,
    pub(crate) mailboxes: Vec<(String, MailboxInfo)>,
}

#[derive(Default, Clone)]
pub(crate) struct Rate {
    pub(crate) per_second: f64,
    /// Per second, by error.
    pub(crate) errors: BTreeMap<String, f64>,
    pub(crate) latency: Histogram,
    /// Calls without a reply at the second round.
    pub(crate) pending: u64,
}

/// Asks these members. The flag says whether the node of `session` has a link to the member.
pub(crate) async fn round<'a>(
    options: &Options,
    session: &Session,
    members: impl Iterator<Item = (&'a NodeInfo, bool)>,
) -> Round {
    let asked = members.map(|member| async move {
        let report = ask(options, session, member, &Activity {}).await;
        (member.0.id.clone(), report.map_err(|_| State::Silent))
    });
    all(asked).await.into_iter().collect()
}

/// Asks a member via the node of `session`. If they have no link, it connects to the member directly.
pub(crate) async fn ask<C: Command>(
    options: &Options,
    session: &Session,
    (node, is_linked): (&NodeInfo, bool),
    command: &C,
) -> Result<C::Answer> {
    let asked = async {
        if node.id == session.node_id() {
            return session.ask(command).await;
        }
        if is_linked {
            return session.ask_on(Some(Recipient::Node(node.id.clone())), command).await;
        }
        let there = Session::open(&options.of(node)?, session.format).await?;
        let answer = there.ask(command).await;
        there.close().await;
        answer
    };
    tokio::time::timeout(options.timeout / 2, Box::pin(asked)).await.context("it did not answer in time")?
}

impl Rates {
    pub(crate) fn between(before: &Round, now: &Round) -> Self {
        let (mut rates, mut series) = (Self::default(), BTreeMap::<[String; 3], Rate>::new());
        for (id, report) in now {
            let (mut state, mut calls) =
                (report.as_ref().err().copied().unwrap_or(State::New), Rate::default());
            if let Ok(report) = report {
                rates.hot_keys.extend(report.hot_keys.iter().map(|key| (id.clone(), key.clone())));
                rates.mailboxes.extend(report.mailboxes.iter().map(|mailbox| (id.clone(), mailbox.clone())));
            }
            if let (Ok(report), Some(Ok(earlier))) = (report, before.get(id)) {
                state = State::Measured;
                for (name, rate) in of_member(earlier, report) {
                    if is_call(&name[0]) {
                        calls.add(&rate);
                    }
                    series.entry(name).or_default().add(&rate);
                }
            }
            rates.members.insert(id.clone(), (state, calls));
        }
        rates.series.extend(series.into_iter().filter(|(_, rate)| rate.load() > 0.0));
        rates.series.sort_by(|one, other| other.1.load().total_cmp(&one.1.load()));
        rates.hot_keys.sort_by(|one, other| other.1.per_second.total_cmp(&one.1.per_second));
        rates.hot_keys.truncate(LISTED_MAX);
        rates.mailboxes.sort_by_key(|(_, mailbox)| std::cmp::Reverse(mailbox.waiting));
        rates.mailboxes.truncate(LISTED_MAX);
        rates
    }
}

/// The time is the member's own, so a slow answer does not distort its rates.
fn of_member(earlier: &ActivityReport, report: &ActivityReport) -> Vec<([String; 3], Rate)> {
    // A restarted node has counted from zero.
    let nothing = ActivityReport::default();
    let earlier = if report.run == earlier.run { earlier } else { &nothing };
    let seconds = report.uptime_ms.saturating_sub(earlier.uptime_ms).max(1) as f64 / 1e3;
    let known: BTreeMap<_, _> = earlier
        .series
        .iter()
        .map(|series| ([&series.layer, &series.name, &series.operation], series))
        .collect();
    let rates = report.series.iter().map(|series| {
        let name = [&series.layer, &series.name, &series.operation];
        let known = known.get(&name);
        let latency =
            known.map_or_else(|| series.latency.clone(), |known| series.latency.since(&known.latency));
        let errors = series.errors.iter().filter_map(|(error, count)| {
            let new =
                count.saturating_sub(known.and_then(|known| known.errors.get(error).copied()).unwrap_or(0));
            (new > 0).then(|| (error.clone(), new as f64 / seconds))
        });
        (
            name.map(String::clone),
            Rate {
                per_second: latency.count() as f64 / seconds,
                errors: errors.collect(),
                latency,
                pending: series.pending,
            },
        )
    });
    rates.collect()
}

/// Whether a layer's series are calls that servers receive.
pub(crate) fn is_call(layer: &str) -> bool {
    matches!(layer, "server" | "keyed" | "durable")
}

impl Rate {
    pub(crate) fn add(&mut self, other: &Self) {
        self.per_second += other.per_second;
        self.latency.merge(&other.latency);
        self.pending += other.pending;
        other.errors.iter().for_each(|(error, rate)| *self.errors.entry(error.clone()).or_default() += rate);
    }

    pub(crate) fn errors_per_second(&self) -> f64 {
        self.errors.values().fold(0.0, |sum, rate| sum + rate)
    }

    /// The layer `outgoing` has only errors, and a server that hangs has only pending calls.
    fn load(&self) -> f64 {
        self.per_second.max(self.errors_per_second()).max(self.pending as f64)
    }
}

document! {
    struct RatesDocument(rates: &Rates) {
        /// By id. Only members in the state `measured` are included in the rates.
        members: Vec<Member> = each(&rates.members, |(id, (state, calls))| {
            Member { id: id.clone(), state: state.name(), calls: RateDocument::new(calls) }
        }),
        /// Summed over the members, the busiest first. Idle series are omitted.
        series: Vec<Series> = each(rates.series.iter().cloned(), |([layer, name, operation], rate)| {
            Series { layer, name, operation, rate: RateDocument::new(&rate) }
        }),
        /// At most 20, over the last five to ten seconds.
        hot_keys: Vec<HotKey> = each(&rates.hot_keys, |(on, key)| HotKey::new(key, on)),
        /// At most 20 named gen_servers with waiting messages, the fullest first.
        mailboxes: Vec<Mailbox> = each(&rates.mailboxes, |(on, mailbox)| Mailbox::new(mailbox, on)),
    }

    struct Member { id: String, state: &'static str as ["measured", "new", "no_answer"], calls: RateDocument }

    struct Series {
        /// `server`, `keyed`, `durable`, `table`, `lock`, `durable_store`, `workflow`, `disk` or `outgoing`.
        layer: String,
        /// The server, kind or table; empty in other layers.
        name: String,
        /// The type of the message, or the operation.
        operation: String,
        rate: RateDocument,
    }

    struct HotKey(key: &HotKeyInfo, on: &str) {
        layer: String,
        kind: String,
        key: String,
        on: String = on.to_owned(),
        /// An estimate.
        #[cfg_attr(test, schemars(range(min = 0)))]
        per_second: f64,
        /// Messages in its mailbox; null for a durable server.
        waiting: Option<u64>,
    }

    struct Mailbox(mailbox: &MailboxInfo, on: &str) { server: String, on: String = on.to_owned(), waiting: u64, capacity: u64 }

    struct RateDocument(rate: &Rate) {
        /// Including failed operations.
        #[cfg_attr(test, schemars(range(min = 0)))]
        per_second: f64,
        #[cfg_attr(test, schemars(range(min = 0)))]
        errors_per_second: f64 = rate.errors_per_second(),
        /// Per second, by error.
        #[cfg_attr(test, schemars(extend("additionalProperties" = {"type": "number", "minimum": 0})))]
        errors: BTreeMap<String, f64>,
        /// Received calls that have no reply yet.
        pending: u64,
        #[cfg_attr(test, schemars(range(min = 0)))]
        p50_seconds: Option<f64> = rate.latency.quantile(0.5).map(|time| time.as_secs_f64()),
        /// At most 10.
        #[cfg_attr(test, schemars(range(min = 0)))]
        p99_seconds: Option<f64> = rate.latency.quantile(0.99).map(|time| time.as_secs_f64()),
    }
}

impl State {
    fn name(self) -> &'static str {
        match self {
            Self::Measured => "measured",
            Self::New => "new",
            Self::Silent => "no_answer",
        }
    }
}

/// As many as one member reports.
const LISTED_MAX: usize = 20;

#[cfg(test)]
pub(crate) mod tests {
    use std::time::Duration;

    use clusterluck::control::SeriesInfo;

    use super::*;

    /// The report of a node whose servers have each had this number of calls of `millis`, and a tenth of them have failed.
    pub(crate) fn report(
        run: u64,
        uptime_s: u64,
        servers: &[&str],
        calls: u64,
        millis: u64,
    ) -> ActivityReport {
        let mut report = ActivityReport::default();
        (report.run, report.uptime_ms) = (run, uptime_s * 1_000);
        for server in servers {
            let mut series = SeriesInfo::default();
            (series.layer, series.name, series.operation) = ("keyed".into(), (*server).into(), "Add".into());
            series.latency.record(Duration::from_millis(millis), calls);
            series.errors.insert("timeout".into(), calls / 10);
            report.series.push(series);
        }
        report
    }

    #[test]
    fn a_server_that_hangs_is_listed_with_its_pending_calls() {
        let mut stuck = report(1, 100, &["carts"], 50, 1);
        stuck.series[0].pending = 59;
        let round = Round::from([("a".to_owned(), Ok(stuck))]);
        let rates = Rates::between(&round, &round);
        assert_eq!((rates.series[0].1.per_second, rates.series[0].1.pending), (0.0, 59));
    }

    #[test]
    fn rates_add_up_over_members_whose_time_and_runs_differ() {
        let carts = |run, uptime_s, calls, millis| Ok(report(run, uptime_s, &["carts"], calls, millis));
        let round = |reports: Vec<_>| -> Round { ('a'..).map(String::from).zip(reports).collect() };
        let before = round(vec![carts(1, 100, 5_000, 1), carts(1, 100, 5_000, 1), Err(State::Silent)]);
        let now = round(vec![
            carts(1, 102, 5_200, 1),
            carts(2, 1, 30, 900),
            carts(1, 50, 900, 1),
            Err(State::Silent),
        ]);
        let rates = Rates::between(&before, &now);
        let members: Vec<_> =
            rates.members.values().map(|(state, calls)| (state.name(), calls.per_second)).collect();
        assert_eq!(members, [("measured", 100.0), ("measured", 30.0), ("new", 0.0), ("no_answer", 0.0)]);
        let rate = &rates.series[0].1;
        assert_eq!((rate.per_second, rate.errors_per_second()), (130.0, 13.0));
        assert!(rate.latency.quantile(0.5) <= Some(Duration::from_millis(1)));
        assert!(rate.latency.quantile(0.99) > Some(Duration::from_millis(500)));
        assert!(Rates::between(&now, &now).series.is_empty());
    }
}
