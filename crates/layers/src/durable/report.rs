//! The durable store in readiness, `doctor`, `ok-to-stop` and metrics.

use control::metrics::{Kind, Metric, Sample, count, gauge, metric, number};
use control::{Dataset, Finding, NodeStatus, ReplicaSet, ReplicaState, Replication, Severity};
use durable::{Failing, Part, Problem, ShardStatus, Status};
use netkernel::NodeId;

pub(super) const SUBJECT: &str = "the durable store";

pub(super) fn has_failed(store: &Status) -> bool {
    store.problems.iter().any(|problem| matches!(problem, Problem::Disk { .. } | Problem::RestoredFolder))
}

/// `is_retried` is false if a program's `open` has failed, which only that program can repeat.
pub(super) fn open(store: &Status, is_retried: bool, status: &mut NodeStatus) {
    for mut finding in store.problems.iter().filter_map(finding) {
        if !is_retried {
            NOT_RETRIED.clone_into(&mut finding.advice);
        }
        status.findings.push(finding);
    }
    let numbers = |wanted: fn(&ShardStatus) -> bool| {
        let numbers: Vec<_> =
            store.shards.iter().filter(|shard| wanted(shard)).map(|shard| shard.shard.to_string()).collect();
        (!numbers.is_empty())
            .then(|| format!("{} of {} shards ({})", numbers.len(), store.shards.len(), numbers.join(", ")))
    };
    if let Some(shards) = numbers(|shard| shard.leader.is_none()) {
        let problem = format!("has no leader for {shards}");
        status.findings.push(Finding::new("no-leader", Severity::Fault, SUBJECT, problem, NO_LEADER));
    }
    if let Some(shards) = numbers(|shard| shard.leader.is_some() && !shard.is_serving) {
        let problem = format!("does not accept calls yet for {shards}");
        status.findings.push(Finding::new(
            "not-replicated",
            Severity::Fault,
            SUBJECT,
            problem,
            NOT_REPLICATED,
        ));
    }
    status.datasets.extend(dataset(store));
}

/// For a node that has the store's files, and no program that has opened them.
pub(super) fn closed(status: &mut NodeStatus) {
    let (problem, advice) = (
        "has files here and is not open".to_owned(),
        "open it, or delete the folder `durable` if it is retired",
    );
    status.findings.push(Finding::new("not-open", Severity::NotReady, SUBJECT, problem, advice));
    status.datasets.push(Dataset::new(SUBJECT.to_owned(), Replication::Shards, ReplicaState::Closed));
}

fn dataset(store: &Status) -> Option<Dataset> {
    if has_failed(store) {
        return Some(Dataset::new(SUBJECT.to_owned(), Replication::Shards, ReplicaState::Closed));
    }
    let mut dataset = Dataset::new(SUBJECT.to_owned(), Replication::Shards, ReplicaState::Serving);
    dataset.settings = format!("store {:016x}", store.store?);
    for shard in store.shards.iter().filter(|shard| shard.here != Part::None) {
        match &shard.leader {
            None => dataset.state = ReplicaState::NoLeader,
            Some(leader)
                if shard.here == Part::CatchingUp && !dataset.unsynced.contains(&leader.to_string()) =>
            {
                dataset.unsynced.push(leader.to_string());
            }
            Some(_) => {}
        }
        let voters = ReplicaSet::new(
            shard.replicas.iter().filter(|replica| replica.is_voter).map(|replica| &replica.node),
            0,
        );
        if shard.here == Part::Leaving || voters.nodes.is_empty() {
            continue;
        }
        dataset.keys += shard.keys;
        let known =
            dataset.replica_sets.iter().position(|set| set.nodes == voters.nodes).unwrap_or_else(|| {
                dataset.replica_sets.push(voters);
                dataset.replica_sets.len() - 1
            });
        dataset.replica_sets[known].keys += shard.keys;
    }
    if dataset.state == ReplicaState::Serving && !dataset.unsynced.is_empty() {
        dataset.state = ReplicaState::CatchingUp;
    }
    Some(dataset)
}

pub(super) fn finding(problem: &Problem) -> Option<Finding> {
    let (code, severity, problem, advice) = match problem {
        Problem::Disk { reason } => {
            ("cannot-open", Severity::NotReady, format!("cannot use its files: {reason}"), DISK)
        }
        Problem::RestoredFolder => (
            "restored-folder",
            Severity::NotReady,
            "was rolled back on this node: other members remember a later state".to_owned(),
            RESTORED,
        ),
        // Not `NotReady`: the founder may be started after this node is ready.
        Problem::NotFounded { reason } => {
            ("not-founded", Severity::Fault, format!("is not founded: {reason}"), NOT_FOUNDED)
        }
        Problem::StoreUnknown { node } => (
            "not-founded",
            Severity::NotReady,
            format!("is not on this node, and `{node}`, which may have it, has not answered"),
            STORE_UNKNOWN,
        ),
        Problem::OtherStore { nodes } => {
            let nodes: Vec<_> = nodes.iter().map(NodeId::as_str).collect();
            ("two-stores", Severity::Fault, format!("is a different one on {}", nodes.join(", ")), TWO_STORES)
        }
        Problem::MissingKind { kind } => (
            "kind-missing",
            Severity::Fault,
            format!("lacks the kind `{kind}` here, which other members run"),
            MISSING_KIND,
        ),
        Problem::Failing(failing) => ("reminder-failing", Severity::Fault, describe(failing), FAILING),
        Problem::Stuck { key, running } => (
            "stuck-handler",
            Severity::Warning,
            format!("has run one turn of {key:?} for {} s", running.as_secs()),
            STUCK,
        ),
        Problem::FullInbox { key } => (
            "full-inbox",
            Severity::Fault,
            format!("rejects turns that send to {key:?}, whose inbox is full"),
            FULL_INBOX,
        ),
        Problem::WrongClock { ahead_ms } => {
            let (seconds, side) =
                (ahead_ms.unsigned_abs() / 1_000, if *ahead_ms > 0 { "ahead of" } else { "behind" });
            (
                "wrong-clock",
                Severity::Fault,
                format!("finds this node's clock {seconds} s {side} the other members'"),
                WRONG_CLOCK,
            )
        }
        _ => return None,
    };
    Some(Finding::new(code, severity, SUBJECT, problem, advice))
}

fn describe(Failing { key, reminder, failures, error, is_set_aside, .. }: &Failing) -> String {
    let item =
        reminder.as_ref().map_or_else(|| "a message".to_owned(), |name| format!("the reminder {name:?}"));
    let verb = if *is_set_aside { "has set aside" } else { "retries" };
    format!("{verb} {item} of {key:?} after {failures} failures: {error:?}")
}

pub(super) fn metrics(store: &Status, me: &NodeId) -> Vec<Metric> {
    let is_up = !has_failed(store) && store.store.is_some();
    let up = gauge(
        "durable_up",
        "Whether the node has a founded store, and can use its files",
        f64::from(u8::from(is_up)),
    );
    let mut metrics = vec![up];
    // A failed store knows nothing of its shards, and zeros would look healthy.
    metrics.extend(
        of_shards(store, me).into_iter().filter(|metric| !has_failed(store) || metric.kind == Kind::Counter),
    );
    metrics
}

fn of_shards(store: &Status, me: &NodeId) -> Vec<Metric> {
    let shards = |wanted: &dyn Fn(&ShardStatus) -> bool| {
        number(store.shards.iter().filter(|shard| wanted(shard)).count())
    };
    let led = || store.shards.iter().filter(|shard| shard.leader.as_ref() == Some(me));
    let lag = led().flat_map(|shard| &shard.replicas).filter_map(|replica| replica.behind).max();
    let counter = |name, help, value| Metric {
        samples: vec![Sample { labels: Vec::new(), value: count(value) }],
        ..metric(Kind::Counter, name, help)
    };
    let counts = &store.counts;
    vec![
        gauge(
            "durable_replicas",
            "Shards with a replica on the node",
            shards(&|shard| shard.here != Part::None),
        ),
        gauge("durable_shards_led", "Shards that the node leads", number(led().count())),
        gauge(
            "durable_shards_unavailable",
            "Shards without a leader that accepts calls",
            shards(&|shard| !shard.is_serving),
        ),
        gauge(
            "durable_lag_entries",
            "Largest replication lag among the shards that the node leads",
            count(lag.unwrap_or(0)),
        ),
        gauge(
            "durable_keys",
            "Stored keys of the shards that the node leads",
            count(led().map(|shard| shard.keys).sum()),
        ),
        gauge("durable_keys_active", "Durable servers in the node's memory", count(counts.active_keys)),
        gauge(
            "durable_outbox_bytes",
            "Sent messages that their shard has not acknowledged",
            count(counts.outbox_bytes),
        ),
        gauge(
            "durable_failing",
            "Reminders and messages whose last turn has failed, up to 8 for each shard that the node leads",
            number(store.problems.iter().filter(|problem| matches!(problem, Problem::Failing(_))).count()),
        ),
        counter("durable_turns", "Executed handlers of durable servers", counts.turns),
        counter(
            "durable_turns_failed",
            "Turns that were rolled back, including those of reminders",
            counts.failed_turns,
        ),
        counter(
            "durable_publications_dropped",
            "Group messages dropped because their queue was full",
            counts.dropped_publications,
        ),
    ]
}

const NO_LEADER: &str = "start a quorum of their replicas and check connectivity; if they are permanently lost, see `clusterluck durable recover`";
const NOT_REPLICATED: &str =
    "a new shard waits for a replica on each member, up to the replication factor: open the store on all";
const DISK: &str = "free space or repair the disk; the node retries automatically";
const NOT_RETRIED: &str = "fix the cause, and open the store again or restart the node";
const RESTORED: &str =
    "stop the node, delete its folder `durable`, and start it: the other replicas rebuild it";
const NOT_FOUNDED: &str = "the node keeps retrying";
const STORE_UNKNOWN: &str = "start that member with the store open, or remove it if it is gone";
const TWO_STORES: &str =
    "two stores never merge: stop the nodes of the wrong one, delete their folders `durable`, and start them";
const MISSING_KIND: &str = "spawn the same kinds on every node that opens the store";
const FAILING: &str = "fix its handler and run `clusterluck durable retry <kind> <key>`, or drop it with `durable discard`; other keys are not affected";
const STUCK: &str = "end it with `clusterluck durable end-turn <kind> <key>`, and give the kind a `turn_timeout`; other keys are not affected";
const FULL_INBOX: &str = "`clusterluck durable get <kind> <key>` shows whether its first message fails; otherwise its handler is too slow";
const WRONG_CLOCK: &str = "check the time synchronisation of all members; reminders follow the majority, and may be late without one";
