//! Two stores in one cluster: which is the new one, and which goes on serving.
//!
//! A founder without seeds cannot tell a lost folder from a first start. The members of its old store can, because they remember
//! its earlier folder. A node records what it has learnt, so that neither silence nor a restart lets it serve again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use netkernel::NodeId;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use super::Node;
use super::founding::list;
use super::peers::Standing;
use crate::disk::Broken;
use crate::error::Error;
use crate::format::rows::{self, Counters};
use crate::format::{Heartbeat, Origin, encode};
use crate::status::Problem;
use crate::sync::locked;

/// The other stores that members have.
#[derive(Default)]
pub(super) struct Rivals {
    by_store: Mutex<BTreeMap<u64, Rival>>,
    changed: Notify,
    /// Every call reads it.
    rejects_calls: AtomicBool,
    /// This node has got its store from another node since it opened its files.
    has_joined: AtomicBool,
}

/// The content of the file `state.rivals`.
#[derive(Serialize, Deserialize)]
struct StoredRivals {
    own_store: Option<u64>,
    by_store: BTreeMap<u64, Rival>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Rival {
    nodes: BTreeSet<NodeId>,
    /// Its founder had this node's store before.
    is_later: bool,
    /// The founder of this node's store had it before.
    is_earlier: bool,
    /// Another node of this node's store knows that one to be restored. This node may have no replica that shows it.
    is_own_restored: bool,
    content: Content,
}

/// What is known about the data of a store.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Content {
    is_restored: bool,
    is_empty: bool,
}

/// This node's store.
struct Own {
    nodes: BTreeSet<NodeId>,
    content: Content,
    /// How many members may have any store.
    hosts: usize,
}

/// The store that goes on serving.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kept {
    Own,
    Rival,
    Neither,
}

impl Rivals {
    pub(super) fn rejects_calls(&self) -> bool {
        self.rejects_calls.load(Ordering::SeqCst)
    }

    /// This node has not founded its store, whatever its settings say.
    pub(super) fn note_joining(&self) {
        self.has_joined.store(true, Ordering::Relaxed);
    }
}

/// The error of a call that this node [rejects](Rivals::rejects_calls).
pub(super) fn rejection(node: &Node) -> Error {
    let cause = problems(node).into_iter().find_map(|problem| match problem {
        Problem::TwoStores { reason, remedy, rejects_calls: true } => Some(format!("{reason}; {remedy}")),
        _ => None,
    });
    let cause = cause.as_deref().unwrap_or("is being compared with another");
    Error::unavailable(format_args!("`{}` rejects calls: the durable store {cause}", node.context.me))
}

pub(super) fn problems(node: &Node) -> Vec<Problem> {
    let rivals = locked(&node.rivals.by_store).clone();
    if rivals.is_empty() {
        return Vec::new();
    }
    let own = own_store(node, &rivals);
    let nodes = rivals.values().flat_map(|rival| rival.nodes.clone()).collect();
    let mut problems = vec![Problem::OtherStore { nodes }];
    problems.extend(rivals.values().map(|rival| rival.problem(&own)));
    problems
}

/// The end of this node's heartbeat.
pub(super) fn origin(node: &Node) -> Origin {
    let rivals = locked(&node.rivals.by_store);
    let Content { is_restored, is_empty } = content(node, &rivals);
    Origin {
        is_founder: is_founder(node),
        named: node.settings.named_founder.clone().filter(|_| node.disk.store().is_none()),
        founding_members: node.settings.founding_members as u64,
        is_restored,
        is_empty,
        later_stores: rivals.iter().filter(|(_, rival)| rival.is_later).map(|(id, _)| *id).collect(),
        rejects_calls: node.rivals.rejects_calls(),
    }
}

/// Learns which store a member has.
pub(super) fn hear_store(node: &Node, from: &NodeId, heartbeat: &Heartbeat, origin: &Origin) {
    let Some(own) = node.disk.store().map(|store| store.id) else { return };
    let theirs = heartbeat.store.map(|store| store.id);
    change(node, |rivals| {
        for (id, rival) in &mut *rivals {
            rival.nodes.remove(from);
            rival.is_later |= theirs == Some(own) && origin.later_stores.contains(id);
            rival.is_own_restored |= theirs == Some(own) && origin.is_restored;
        }
        let Some(theirs) = theirs.filter(|theirs| *theirs != own) else { return };
        let folders = locked(&node.disk.seen).folders(from);
        let had_ours = folders.iter().any(|seen| seen.id != heartbeat.folder.id);
        let had_theirs = heartbeat.folders_seen.iter().any(|seen| seen.id != node.disk.folder().id);
        let rival = rivals.entry(theirs).or_default();
        rival.nodes.insert(from.clone());
        rival.is_later |= had_ours && origin.is_founder;
        rival.is_earlier |= (had_theirs && is_founder(node)) || origin.later_stores.contains(&own);
        rival.content.is_restored |= origin.is_restored;
        if rival.nodes.first() == Some(from) {
            rival.content.is_empty = origin.is_empty;
        }
    });
}

/// Forgets the nodes that were removed or have no files. It runs before each heartbeat.
pub(super) fn review(node: &Node, members: &[NodeId]) {
    // A node that was removed itself has learnt nothing about the others.
    if members.contains(&node.context.me) {
        change(node, |rivals| {
            for rival in rivals.values_mut() {
                rival.nodes.retain(|member| members.contains(member) && may_have_files(node, member));
            }
        });
    }
    node.context.router.set_rejection(node.rivals.rejects_calls().then(|| rejection(node)));
}

/// Reads what an earlier process has learnt. The node rejects calls until it has reviewed that.
pub(super) async fn load(node: &Node) -> Result<(), Broken> {
    let (path, health) = (node.disk.rivals_file(), node.disk.health.clone());
    if !storage::exists(&path) {
        return Ok(());
    }
    node.rivals.rejects_calls.store(true, Ordering::SeqCst);
    let read = move || {
        let bytes = storage::read(&path).map_err(|error| health.fail(error))?;
        postcard::from_bytes::<StoredRivals>(&bytes).map_err(|_| {
            health.fail(format_args!("{} is damaged: delete it while all members are up", path.display()))
        })
    };
    let stored = node.disk.health.blocking(read).await?;
    if stored.own_store == node.disk.store().map(|store| store.id) {
        *locked(&node.rivals.by_store) = stored.by_store;
    }
    Ok(())
}

/// Writes each change to the disk.
pub(super) async fn store_changes(node: Arc<Node>) -> Result<(), Broken> {
    loop {
        node.rivals.changed.notified().await;
        let by_store = locked(&node.rivals.by_store).clone();
        let stored = StoredRivals { own_store: node.disk.store().map(|store| store.id), by_store };
        let (path, health) = (node.disk.rivals_file(), node.disk.health.clone());
        let write = move || {
            let written = match stored.by_store.is_empty() {
                true if storage::exists(&path) => storage::remove(&path),
                true => Ok(()),
                false => storage::replace(&path, &encode(&stored)),
            };
            written.map_err(|error| health.fail(format_args!("{error}: {}", error.source)))
        };
        node.disk.health.blocking(write).await?;
    }
}

/// Applies a change, and decides whether this node rejects calls. The caller holds no lock.
fn change(node: &Node, change: impl FnOnce(&mut BTreeMap<u64, Rival>)) {
    let mut rivals = locked(&node.rivals.by_store);
    let before = rivals.clone();
    change(&mut rivals);
    rivals.retain(|_, rival| !rival.nodes.is_empty());
    let rejects = rivals.values().any(|rival| rival.verdict(&own_store(node, &rivals)).0 != Kept::Own);
    let was_rejecting = node.rivals.rejects_calls.swap(rejects, Ordering::SeqCst);
    if *rivals == before && rejects == was_rejecting {
        return;
    }
    drop(rivals);
    node.rivals.changed.notify_one();
    node.reshaped.notify_waiters();
    node.news.notify_one();
    for problem in problems(node) {
        if let Problem::TwoStores { reason, remedy, rejects_calls } = problem {
            tracing::error!(rejects_calls, reason, remedy, "the cluster has two durable stores");
        }
    }
}

fn own_store(node: &Node, rivals: &BTreeMap<u64, Rival>) -> Own {
    let mut hosts = node.context.topology.members();
    hosts.retain(|member| may_have_files(node, member));
    let is_own = |member: &&NodeId| {
        !locked(&node.disk.seen).folders(member).is_empty()
            && !rivals.values().any(|rival| rival.nodes.contains(*member))
    };
    let nodes = BTreeSet::from_iter(hosts.iter().filter(is_own).chain([&node.context.me]).cloned());
    // A node that was removed has no members.
    let known = nodes.len() + rivals.values().map(|rival| rival.nodes.len()).sum::<usize>();
    Own { nodes, content: content(node, rivals), hosts: hosts.len().max(known) }
}

/// It reads rows, and so finds out nothing while there is no other store.
fn content(node: &Node, rivals: &BTreeMap<u64, Rival>) -> Content {
    let Some(store) = node.disk.store().filter(|_| !rivals.is_empty()) else { return Content::default() };
    let is_restored = rivals.values().any(|rival| rival.is_own_restored);
    let mut content = Content { is_restored, is_empty: true };
    for number in node.numbers() {
        let filled = node.shard(number).filter(|shard| shard.machine.rows.applied_index().is_some());
        let counters = filled.and_then(|shard| shard.read_row::<Counters>(&rows::COUNTERS).ok());
        let counters = counters.map(Option::unwrap_or_default);
        content.is_restored |=
            counters.is_some_and(|counters| counters.next_number >= store.skipped_numbers());
        content.is_empty &= counters.is_some_and(|counters| counters.keys == 0);
    }
    content
}

fn is_founder(node: &Node) -> bool {
    node.settings.is_founder && !node.rivals.has_joined.load(Ordering::Relaxed)
}

fn may_have_files(node: &Node, member: &NodeId) -> bool {
    !matches!(locked(&node.peers).standing(member), Some(Standing::Closed { has_files: false }))
}

impl Rival {
    /// Which store serves, and why. The other store's nodes reach the same verdict from the same facts.
    fn verdict(&self, own: &Own) -> (Kept, &'static str) {
        let is_tie = own.nodes.len() == self.nodes.len();
        // An operator wants a restored store to be new.
        match (self.is_later, self.is_earlier) {
            (true, false) if !self.content.is_restored => (Kept::Own, OLDER),
            (false, true) if !own.content.is_restored => (Kept::Rival, OLDER),
            _ if 2 * own.nodes.len() > own.hosts => (Kept::Own, MAJORITY),
            _ if 2 * self.nodes.len() > own.hosts => (Kept::Rival, MAJORITY),
            _ if is_tie && self.content.is_empty && !own.content.is_empty => (Kept::Own, NOT_EMPTY),
            _ if is_tie && own.content.is_empty && !self.content.is_empty => (Kept::Rival, NOT_EMPTY),
            _ => (Kept::Neither, "each lacks a majority of the members"),
        }
    }

    fn problem(&self, own: &Own) -> Problem {
        let (ours, theirs) = (list(&own.nodes), list(&self.nodes));
        let new = |nodes: &str, content: Content| match content.is_restored {
            true => format!("the store on {nodes} is the new one, restored from a backup"),
            false => format!("the store on {nodes} is the new one, founded after the loss of a folder"),
        };
        let age = match (self.is_later, self.is_earlier) {
            (true, false) => new(&theirs, self.content),
            (false, true) => new(&ours, own.content),
            _ => "no member's folder shows which is the new one".to_owned(),
        };
        let (kept, why) = self.verdict(own);
        let has_majority = |nodes: &BTreeSet<NodeId>| 2 * nodes.len() > own.hosts;
        let outcome = match kept {
            Kept::Own => format!("the store on {theirs} rejects calls"),
            Kept::Rival => format!("the store on {ours} rejects calls"),
            Kept::Neither => "both reject calls".to_owned(),
        };
        // A store of a minority may have no quorum, and its other nodes may have been reinstalled on purpose.
        let (choice, given_up) = match kept {
            Kept::Own if has_majority(&own.nodes) => ("", theirs.clone()),
            Kept::Rival if has_majority(&self.nodes) => ("", ours),
            _ => (CHOOSE, format!("either {ours} or else {theirs}")),
        };
        Problem::TwoStores {
            reason: format!("is a different one on {theirs}: {age}; {outcome}, because {why}"),
            remedy: format!(
                "two stores never merge{choice}: stop {given_up}, move the folder `durable` away there, and restart with seeds, or run `clusterluck remove <id>`; keep that folder, whose writes the other store lacks"
            ),
            rejects_calls: kept != Kept::Own,
        }
    }
}

const CHOOSE: &str = ", so choose one (without a quorum it will need `clusterluck durable recover`)";
const OLDER: &str = "the other is older";
const MAJORITY: &str = "most members have the other";
const NOT_EMPTY: &str = "only the other has keys";

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// The number of a store's nodes, whether it is the later one, whether it is restored, and whether it is empty.
    type Side = (usize, [bool; 3]);

    fn kept(own: Side, other: Side, silent: usize) -> Kept {
        let nodes = |(count, _): Side| (0..count).map(|at| NodeId::new(format!("n{at}")).unwrap()).collect();
        let content = |(_, [_, is_restored, is_empty]): Side| Content { is_restored, is_empty };
        let rival = Rival {
            nodes: nodes(other),
            is_later: other.1[0],
            is_earlier: own.1[0],
            is_own_restored: own.1[1],
            content: content(other),
        };
        rival.verdict(&Own { nodes: nodes(own), content: content(own), hosts: own.0 + other.0 + silent }).0
    }

    proptest! {
        #[test]
        fn both_stores_reach_the_same_verdict(sizes in (1..4_usize, 1..4_usize, 0..3_usize), facts: [[bool; 3]; 2]) {
            let (one, other) = ((sizes.0, facts[0]), (sizes.1, facts[1]));
            let verdicts = (kept(one, other, sizes.2), kept(other, one, sizes.2));
            prop_assert!([(Kept::Own, Kept::Rival), (Kept::Rival, Kept::Own), (Kept::Neither, Kept::Neither)].contains(&verdicts));
        }
    }
}
