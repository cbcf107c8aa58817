//! The code, severity and advice of each problem of the durable store. The guide's troubleshooting page lists the codes.

use control::{Finding, Severity};
use durable::{Failing, Problem, ShardStatus};

use super::report::SUBJECT;

pub(super) fn finding(problem: &Problem, shards: &[ShardStatus]) -> Option<Finding> {
    if let Problem::TwoStores { reason, remedy, rejects_calls } = problem {
        let severity = if *rejects_calls { Severity::NotReady } else { Severity::Fault };
        return Some(Finding::new("two-stores", severity, SUBJECT, reason.clone(), remedy));
    }
    let (code, severity, text, advice) =
        of_files(problem).or_else(|| of_cluster(problem)).or_else(|| of_data(problem, shards))?;
    let finding = Finding::new(code, severity, SUBJECT, text, advice);
    Some(key_of(problem).into_iter().fold(finding, |finding, (kind, key)| finding.about(kind, key)))
}

/// The kind and key that it is about.
fn key_of(problem: &Problem) -> Option<(&str, &str)> {
    match problem {
        Problem::Failing(Failing { key, .. })
        | Problem::Stuck { key, .. }
        | Problem::Overdue { key, .. }
        | Problem::FullInbox { key }
        | Problem::Unreadable { key, .. }
        | Problem::IndexFailing { key, .. }
        | Problem::Locked { key, .. } => key.split_once('/'),
        _ => None,
    }
}

/// The code, the severity, the problem and the advice.
type Described = (&'static str, Severity, String, &'static str);

fn of_files(problem: &Problem) -> Option<Described> {
    Some(match problem {
        Problem::Disk { reason } => {
            ("cannot-open", Severity::NotReady, format!("cannot use its files: {reason}"), DISK)
        }
        Problem::Damaged { reason, obstacle: None } => (
            "rebuilding",
            Severity::NotReady,
            format!("is damaged, and is being rebuilt: {reason}"),
            REBUILDING,
        ),
        Problem::Damaged { reason, obstacle: Some(obstacle) } => (
            "damaged",
            Severity::NotReady,
            format!("is damaged ({reason}), and cannot be rebuilt yet: {obstacle}"),
            DAMAGED,
        ),
        Problem::DiskLow { available_bytes } => (
            "disk-low",
            Severity::Warning,
            format!("has {} MiB left on its volume", available_bytes >> 20),
            DISK_LOW,
        ),
        Problem::DiskFull { available_bytes } => (
            "disk-full",
            Severity::Fault,
            format!("accepts no new data, with {} MiB left", available_bytes >> 20),
            DISK_FULL,
        ),
        Problem::StalledDisk => {
            ("stalled-disk", Severity::NotReady, "waits for its disk".to_owned(), STALLED)
        }
        Problem::InDoubt { shards } => (
            "in-doubt",
            Severity::Warning,
            format!("may have lost its last write, and does not vote in {}", named(shards)),
            IN_DOUBT,
        ),
        Problem::ArchiveFailing { reason } => (
            "archive-failing",
            Severity::Fault,
            format!("has a fault in its continuous backup: {reason}"),
            ARCHIVE_FAILING,
        ),
        Problem::ArchiveGap { times, is_open } => {
            let (severity, advice) =
                if *is_open { (Severity::Fault, OPEN_GAP) } else { (Severity::Warning, PAST_GAP) };
            ("archive-gap", severity, format!("cannot be restored to {times}"), advice)
        }
        Problem::RestoredFolder => (
            "restored-folder",
            Severity::NotReady,
            "was rolled back on this node: other members remember a later state".to_owned(),
            RESTORED,
        ),
        _ => return None,
    })
}

fn of_cluster(problem: &Problem) -> Option<Described> {
    Some(match problem {
        Problem::NotFounded { reason, may_exist: true } => {
            ("not-founded", Severity::NotReady, format!("is not founded: {reason}"), MAY_EXIST)
        }
        // Not `NotReady`: the founder or its seeds may be started after this node is ready.
        Problem::NotFounded { reason, may_exist: false } => {
            ("not-founded", Severity::Fault, format!("is not founded: {reason}"), NOT_FOUNDED)
        }
        Problem::StoreUnknown { node } => (
            "not-founded",
            Severity::NotReady,
            format!("is not on this node, and `{node}`, which may have it, has not answered"),
            STORE_UNKNOWN,
        ),
        Problem::NoFounder { reason } => {
            ("not-founded", Severity::NotReady, format!("is not founded: {reason}"), NO_FOUNDER)
        }
        Problem::OldMembers { nodes } => (
            "old-members",
            Severity::Fault,
            format!(
                "counts {} as cut off, whose version of the store is too old",
                Vec::from_iter(nodes.iter().map(ToString::to_string)).join(", ")
            ),
            OLD_MEMBERS,
        ),
        Problem::ReplicasDiffer { shards } => (
            "replicas-differ",
            Severity::Fault,
            format!("has replicas of {} that differ, and no quorum agrees", named(shards)),
            DIFFER,
        ),
        Problem::Refused { reason } => (
            "deploy-refused",
            Severity::NotReady,
            format!(
                "refuses this build, which would lose or hide stored data: {}",
                reason.replace('\n', "; ")
            ),
            REFUSED,
        ),
        Problem::Unchecked { reason } => (
            "deploy-unchecked",
            Severity::NotReady,
            format!("has yet to accept the types of this build: {reason}"),
            UNCHECKED,
        ),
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
    })
}

/// None is `NotReady`: the trouble is the data's or the program's, and would follow the shard to any other node.
fn of_data(problem: &Problem, shards: &[ShardStatus]) -> Option<Described> {
    let (code, problem, advice) = match problem {
        Problem::Overdue { key, reminder, waiting } => {
            let item = reminder
                .as_ref()
                .map_or("the next message".to_owned(), |name| format!("the reminder {name:?}"));
            let problem = format!(
                "has not completed {item} of {key:?}, which has been due for at least {} s",
                waiting.as_secs()
            );
            return Some(("reminder-overdue", Severity::Warning, problem, OVERDUE));
        }
        Problem::CleanUpBehind { shard, rows, behind } => {
            let problem = format!("has been deleting {rows} in shard {shard} for {} s", behind.as_secs());
            return Some(("clean-up-behind", Severity::Warning, problem, CLEAN_UP));
        }
        Problem::Unreadable { key, reason } => {
            ("unreadable-state", format!("cannot read the data of {key:?}: {reason:?}"), UNREADABLE)
        }
        Problem::IndexFailing { kind, index, key, reason } => (
            "index-failing",
            format!("cannot build the index {index:?} of `{kind}` past {key:?}: {reason:?}"),
            INDEX_FAILING,
        ),
        Problem::ConsumerStalled { stream, consumer, lag, reason } => (
            "consumer-stalled",
            format!("cannot deliver {stream:?} to the consumer {consumer:?}, whose lag is {lag}: {reason:?}"),
            CONSUMER_STALLED,
        ),
        Problem::StreamFull { stream } => {
            ("stream-full", format!("rejects turns that emit to {stream:?}, which is full"), STREAM_FULL)
        }
        Problem::Locked { key, transaction, home, is_orphaned: true, .. } => (
            "orphaned-key",
            format!(
                "keeps {key:?} locked: a forced recovery may have lost the decision of its transaction {transaction:016x}, whose home is shard {home}"
            ),
            ORPHANED,
        ),
        Problem::Locked { key, home, locked, is_prepared, .. } => {
            let problem = format!("has kept {key:?} locked for {} s", locked.as_secs());
            let has_leader = shards.iter().any(|shard| shard.shard == *home && shard.is_serving);
            if *is_prepared && !has_leader {
                let cause = format!("its transaction is prepared, and its home, shard {home}, has no leader");
                ("locked-key", format!("{problem}: {cause}"), HOME_DOWN)
            } else {
                let problem = format!("{problem}: its home, shard {home}, has not finished its transaction");
                return Some(("slow-transaction", Severity::Warning, problem, SLOW_TRANSACTION));
            }
        }
        _ => return None,
    };
    Some((code, Severity::Fault, problem, advice))
}

fn named(shards: &[u16]) -> String {
    let numbers: Vec<_> = shards.iter().map(u16::to_string).collect();
    format!("shard{} {}", if shards.len() == 1 { "" } else { "s" }, numbers.join(", "))
}

fn describe(Failing { key, reminder, failures, error, is_set_aside, .. }: &Failing) -> String {
    let item =
        reminder.as_ref().map_or_else(|| "a message".to_owned(), |name| format!("the reminder {name:?}"));
    let verb = if *is_set_aside { "has set aside" } else { "retries" };
    format!("{verb} {item} of {key:?} after {failures} failures: {error:?}")
}

const REBUILDING: &str =
    "the other replicas rebuild it: stop no other member until this node is ready, and check its disk";
const DAMAGED: &str = "do not delete its folder `durable`, which may have the only replica of some writes: start the missing members; if their files are lost too, run `clusterluck durable recover` on a healthy member, or restore a backup";
const STALLED: &str =
    "check the volume; the node hands over the shards that it leads, and resumes when its disk answers";
const DIFFER: &str = "nothing was deleted: stop the nodes and copy their data directories, check their memory and disks, and restore a backup";
pub(super) const OLD_MEMBERS: &str = "restart them with this release, and without `--hold-store-version`; a shard serves while its old or its new replicas are a quorum: see Upgrading in the guide";
const DISK_LOW: &str = "all calls still work: free space, enlarge the volume, or delete keys";
const DISK_FULL: &str = "reads and deletes still work: free space, enlarge the volume, or delete keys; never delete files of the folder `durable`";
const IN_DOUBT: &str = "this ends when all other replicas of these shards have answered, so start them; if one is permanently lost or a majority stays in doubt, keep the files and see `clusterluck durable recover`";
const DISK: &str = "free space or repair the disk; the node retries automatically";
const RESTORED: &str =
    "stop the node, delete its folder `durable`, and start it: the other replicas rebuild it";
const NOT_FOUNDED: &str =
    "start the founder and the other members, or correct that setting; the node keeps retrying";
const MAY_EXIST: &str = "if other nodes have the store, start them, and give this node their addresses to `meet`; it keeps retrying";
const STORE_UNKNOWN: &str =
    "start that member with the store open, or remove it if it is gone; resolve `two-stores` first";
const NO_FOUNDER: &str = "start the missing members, or correct that setting and restart the nodes; all must name the same member as the founder";
const REFUSED: &str =
    "nothing was changed, and the other nodes serve: deploy a build with that line, or roll back";
const UNCHECKED: &str = "wait; a build with new types needs a leader of every shard";
const MISSING_KIND: &str = "spawn the same kinds on every node that opens the store";
const FAILING: &str = "fix its handler or create its absent key, and run `clusterluck durable retry <kind> <key>`, or drop it with `durable discard`; other keys are not affected";
const OVERDUE: &str = "look for a slow turn or a lock on this key, or a backlog of its kind; if there is none, restart this node: the next leader runs all that is due";
const CLEAN_UP: &str = "it ends by itself, and writers wait meanwhile if they would outpace it; if it recurs without a large deletion, check the disk, or add nodes and split the shard";
const STUCK: &str = "end it with `clusterluck durable end-turn <kind> <key>`, and give the kind a `turn_timeout`; other keys are not affected";
const FULL_INBOX: &str = "`clusterluck durable get <kind> <key>` shows whether its first message fails; otherwise its handler is too slow";
const UNREADABLE: &str = "the data is unchanged, and `clusterluck durable get <kind> <key>` shows it: deploy a build whose types can read it; other keys are not affected";
const INDEX_FAILING: &str = "deploy a build that can read and index this state, which `clusterluck durable get <kind> <key>` shows; until then queries of the index fail";
const CONSUMER_STALLED: &str = "fix the consumer, and it continues at its position; after a gap in a feed, empty its copy and run `clusterluck durable rescan <feed> <consumer>`; to drop one event, run `clusterluck durable skip-event <stream> <consumer> <event>`; if it is retired, run `clusterluck durable remove-consumer <stream> <consumer> --yes`";
const STREAM_FULL: &str = "`clusterluck durable streams` shows which consumer lags: fix it or remove it, or raise the stream's `limit`";
const HOME_DOWN: &str = "start the missing replicas of that shard, and the key frees itself; if they are permanently lost, see `clusterluck durable recover`";
const SLOW_TRANSACTION: &str = "it waits for another key or a slow handler, at most until its timeout: see `stuck-handler` and other locked keys, and check connectivity to that shard's leader";
const ORPHANED: &str = "check whether the transaction has taken effect on its other keys, and run `clusterluck durable resolve <kind> <key>` with `--commit` or `--abort`";
const WRONG_CLOCK: &str = "check the time synchronisation of all members; reminders follow the majority, and may be late without one";
const ARCHIVE_FAILING: &str = "calls still work, and the node keeps trying; if uploads fail, check the archive's mount, address, credentials and space, and give every node the same one; CLUSTERLUCK_ARCHIVE overrides `App::archive`";
const OPEN_GAP: &str = "see `archive-failing` on all nodes; a first image may still be uploading, and `clusterluck durable backup` works meanwhile";
const PAST_GAP: &str = "all later times can be restored: `clusterluck durable archive` lists them; this ends when the gap is older than `keep`";
