//! The durable store in readiness, `doctor` and `ok-to-stop`.

use control::{Dataset, Finding, NodeStatus, ReplicaSet, ReplicaState, Replication, Severity};
use durable::{Part, Problem, STORE_VERSION, ShardStatus, Status};
use netkernel::NodeId;

use super::problems::{OLD_MEMBERS, finding};

pub(super) const SUBJECT: &str = "the durable store";

fn rejects_calls(store: &Status) -> bool {
    store.problems.iter().any(|problem| matches!(problem, Problem::TwoStores { rejects_calls: true, .. }))
}

pub(super) fn has_failed(store: &Status) -> bool {
    rejects_calls(store)
        || store.problems.iter().any(|problem| {
            matches!(problem, Problem::Disk { .. } | Problem::Damaged { .. } | Problem::RestoredFolder)
        })
}

/// `is_retried` is false if a program's `open` has failed, which only that program can repeat.
pub(super) fn open(store: &Status, is_retried: bool, status: &mut NodeStatus) {
    let lacks_founder = store.problems.iter().any(|problem| matches!(problem, Problem::NoFounder { .. }));
    let is_repeated = |problem: &Problem| lacks_founder && matches!(problem, Problem::NotFounded { .. });
    let problems = store.problems.iter().filter(|problem| !is_repeated(problem));
    for mut finding in problems.filter_map(|problem| finding(problem, &store.shards)) {
        if !is_retried && finding.code == "cannot-open" {
            NOT_RETRIED.clone_into(&mut finding.advice);
        }
        status.findings.push(finding);
    }
    if rejects_calls(store) {
        // Advice about its shards would mislead.
        return status.datasets.extend(dataset(store));
    }
    let numbers = |wanted: fn(&ShardStatus) -> bool| {
        let numbers: Vec<_> =
            store.shards.iter().filter(|shard| wanted(shard)).map(|shard| shard.shard.to_string()).collect();
        (!numbers.is_empty())
            .then(|| format!("{} of {} shards ({})", numbers.len(), store.shards.len(), numbers.join(", ")))
    };
    if let Some(shards) = numbers(|shard| shard.leader.is_none()) {
        let problem = format!("has no leader for {shards}");
        // The replicas of old members are not lost, and a recovery without them would lose their writes.
        let has_old = store.problems.iter().any(|problem| matches!(problem, Problem::OldMembers { .. }));
        let advice = if has_old { OLD_MEMBERS } else { NO_LEADER };
        status.findings.push(Finding::new("no-leader", Severity::Fault, SUBJECT, problem, advice));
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
    for shard in &store.shards {
        if let Some(obstacle) = shard.split.as_ref().and_then(|split| split.obstacle.as_ref()) {
            let problem = format!("cannot split shard {} now: {obstacle}", shard.shard);
            status.findings.push(Finding::new(
                "split-waits",
                Severity::Warning,
                SUBJECT,
                problem,
                SPLIT_WAITS,
            ));
        }
    }
    if store.shards.iter().any(|shard| shard.is_read_only) {
        let problem = "was restored for reading only".to_owned();
        status.findings.push(Finding::new("read-only", Severity::Warning, SUBJECT, problem, READ_ONLY));
    }
    // While a new store forms, members are outdated until their first heartbeat.
    if store.shards.iter().all(|shard| shard.is_serving) {
        status.findings.extend(outdated(store));
    }
    status.datasets.extend(dataset(store));
}

fn outdated(Status { version, outdated, .. }: &Status) -> Option<Finding> {
    let nodes = outdated.iter().map(NodeId::as_str).collect::<Vec<_>>().join(", ");
    let (problem, advice) = match version {
        _ if outdated.is_empty() => return None,
        ..STORE_VERSION => (format!("stays at version {version} because of {nodes}"), VERSION_WAITS),
        _ => (format!("has version {version}, and places no replicas on {nodes}"), VERSION_ROSE),
    };
    Some(Finding::new("store-version", Severity::Warning, SUBJECT, problem, advice))
}

pub(super) fn opening(status: &mut NodeStatus) {
    let problem = "is opening its files".to_owned();
    status.findings.push(Finding::new("opening", Severity::NotReady, SUBJECT, problem, OPENING));
    status.datasets.push(Dataset::new(SUBJECT.to_owned(), Replication::Shards, ReplicaState::Closed));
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
    // A replica in doubt does not vote, so no quorum may count on it.
    let is_in_doubt = store.problems.iter().any(|problem| matches!(problem, Problem::InDoubt { .. }));
    if dataset.state == ReplicaState::Serving && (is_in_doubt || !dataset.unsynced.is_empty()) {
        dataset.state = ReplicaState::CatchingUp;
    }
    if store.problems.contains(&Problem::StalledDisk) {
        dataset.state = ReplicaState::Failed;
    }
    Some(dataset)
}

const OPENING: &str =
    "wait: the first start of an old or restored store copies its rows, and logs how far it has come";
const NO_LEADER: &str = "start a quorum of their replicas and check connectivity; if they are permanently lost, see `clusterluck durable recover`";
const NOT_REPLICATED: &str =
    "a new shard waits for a replica on each member, up to the replication factor: open the store on all";
const SPLIT_WAITS: &str = "the shard goes on serving: remove the obstacle, or stop the attempts with `clusterluck durable grow off`";
const READ_ONLY: &str = "it rejects changes, and runs no reminder, message, consumer or workflow; `clusterluck durable writable` ends that";
const NOT_RETRIED: &str = "fix the cause, and open the store again or restart the node";
const VERSION_WAITS: &str = "a release with that version can still open the store; to finish the upgrade, run these members with this release, and without `--hold-store-version`, its variable, or `hold_version` in the code";
const VERSION_ROSE: &str = "run these members with this release, and without `--hold-store-version`, its variable, or `hold_version` in the code; the store can no longer be rolled back";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::durable::metrics;

    fn reported(change: impl FnOnce(&mut Status)) -> (NodeStatus, f64) {
        let (mut store, mut status) = (Status::default(), NodeStatus::default());
        (store.store, store.version) = (Some(1), 2);
        change(&mut store);
        open(&store, true, &mut status);
        let up = metrics::of(&store, &NodeId::new("ash").unwrap())[0].samples[0].value;
        (status, up)
    }

    #[test]
    fn a_problem_decides_readiness_and_whether_a_quorum_counts_on_the_node() {
        use ReplicaState::{CatchingUp, Closed, Failed, Serving};
        use Severity::{Fault, NotReady, Warning};
        let damaged = |obstacle| Problem::Damaged { reason: "a checksum differs".to_owned(), obstacle };
        let text = || "orders".to_owned();
        let locked = |is_prepared, is_orphaned| Problem::Locked {
            key: text(),
            transaction: 1,
            home: 3,
            locked: std::time::Duration::from_secs(6),
            is_prepared,
            is_orphaned,
        };
        for (problem, code, severity, state) in [
            (damaged(None), "rebuilding", NotReady, Closed),
            (damaged(Some("`birch` is down".to_owned())), "damaged", NotReady, Closed),
            (Problem::DiskLow { available_bytes: 1 << 30 }, "disk-low", Warning, Serving),
            (Problem::DiskFull { available_bytes: 1 << 20 }, "disk-full", Fault, Serving),
            (Problem::StalledDisk, "stalled-disk", NotReady, Failed),
            (Problem::ReplicasDiffer { shards: vec![3] }, "replicas-differ", Fault, Serving),
            (
                Problem::OldMembers { nodes: vec![NodeId::new("birch").unwrap()] },
                "old-members",
                Fault,
                Serving,
            ),
            (Problem::InDoubt { shards: vec![3] }, "in-doubt", Warning, CatchingUp),
            (Problem::Unreadable { key: text(), reason: text() }, "unreadable-state", Fault, Serving),
            (
                Problem::IndexFailing { kind: text(), index: text(), key: text(), reason: text() },
                "index-failing",
                Fault,
                Serving,
            ),
            (
                Problem::ConsumerStalled { stream: text(), consumer: text(), lag: 7, reason: text() },
                "consumer-stalled",
                Fault,
                Serving,
            ),
            (Problem::ArchiveFailing { reason: text() }, "archive-failing", Fault, Serving),
            (Problem::ArchiveGap { times: text(), is_open: true }, "archive-gap", Fault, Serving),
            (Problem::ArchiveGap { times: text(), is_open: false }, "archive-gap", Warning, Serving),
            (Problem::StreamFull { stream: text() }, "stream-full", Fault, Serving),
            (locked(true, false), "locked-key", Fault, Serving),
            (locked(false, false), "slow-transaction", Warning, Serving),
            (locked(true, true), "orphaned-key", Fault, Serving),
        ] {
            let (status, up) = reported(|store| store.problems.push(problem));
            let [finding] = &status.findings[..] else { panic!("{code}: {:?}", status.findings) };
            assert_eq!((&*finding.code, finding.severity, status.datasets[0].state), (code, severity, state));
            assert_eq!(up == 0.0, state == Closed, "{code}");
        }
    }

    #[test]
    fn outdated_members_are_named_with_what_can_still_be_done() {
        assert_eq!(reported(|_| {}).0.findings, []);
        for (version, advice) in [(STORE_VERSION - 1, VERSION_WAITS), (STORE_VERSION, VERSION_ROSE)] {
            let birch = vec![NodeId::new("birch").unwrap()];
            let (status, _) = reported(|store| (store.version, store.outdated) = (version, birch));
            assert!(status.findings[0].problem.ends_with("birch"));
            assert_eq!(status.findings[0].advice, advice);
        }
    }
}
