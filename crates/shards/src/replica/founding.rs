//! A node without a store joins that of the members, or founds one when no member can have one and its archive has none.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use netkernel::NodeId;
use tokio::time::{Instant, sleep};

use super::peers::{Standing, too_old};
use super::replicas::Hosting;
use super::shard::RETRY;
use super::{Node, configuration};
use crate::archive::Owner;
use crate::disk::{Broken, Head};
use crate::error::Error;
use crate::format::{NamedFounder, ShardId, StoreInfo, encode, rows};
use crate::status::Problem;
use crate::sync::locked;

/// What a node without a store knows, besides the answers of the members.
#[derive(Default)]
pub(super) struct Founding {
    archive: Mutex<Contents>,
    /// Each running [`init`] has a clone, so that a command which has failed permits nothing later.
    commands: Arc<()>,
    has_founded: AtomicBool,
}

/// What the last look at the archive has found.
#[derive(Default)]
enum Contents {
    #[default]
    Unknown,
    Listed(Owner),
    Failure(String),
}

/// Joins the store that another member has, or founds one.
pub(super) async fn found_or_join(node: &Arc<Node>) -> Result<(), Broken> {
    let (store, heads, rows) = match existing_store(node) {
        Some(store) => {
            node.rivals.note_joining();
            (store, BTreeMap::new(), Vec::new())
        }
        None if obstacle(node).is_none() => {
            let members = node.context.topology.preferences(1).first().map_or(0, Vec::len);
            let (store, mut rows) = node.settings.new_store(members);
            let (disk, version) = (Arc::clone(&node.disk), configuration::founding_version(node));
            if version > disk.version() {
                node.disk.health.blocking(move || disk.upgrade(version)).await?;
            }
            rows.push((rows::VERSION, Some(encode(&version))));
            tracing::info!(shards = store.shards, copies = store.copies, "founding the durable store");
            node.founding.has_founded.store(true, Ordering::Relaxed);
            let heads = (0..store.shards).map(|shard: ShardId| (shard, Head::founding(0, &node.context.me)));
            (store, heads.collect(), rows)
        }
        None => return Ok(()),
    };
    let hosting = Hosting::begin(node).await;
    let disk = Arc::clone(&node.disk);
    for machine in node.disk.health.blocking(move || disk.join(store, heads, &rows)).await? {
        hosting.start(machine).await?;
    }
    Ok(())
}

/// Asserts that no store exists among nodes that this one does not know. Every other obstacle still counts.
pub(crate) async fn init(node: &Node, within: Duration) -> Result<(), Error> {
    let had_store = node.disk.store().is_some();
    let deadline = Instant::now() + within;
    let _command = Arc::clone(&node.founding.commands);
    node.news.notify_one();
    while node.disk.store().is_none() {
        if Instant::now() >= deadline {
            return Err(Error::unavailable(format_args!("no store was founded yet: {}", waits_for(node))));
        }
        sleep(RETRY).await;
    }
    match !had_store && node.founding.has_founded.load(Ordering::Relaxed) {
        true => Ok(()),
        false => {
            Err(Error::unavailable(format_args!("nothing was founded: `{}` has a store", node.context.me)))
        }
    }
}

/// Keeps looking while this node has no store, because the archive's volume may be mounted late.
pub(super) async fn watch_archive(node: Arc<Node>) {
    let Some(archive) = &node.settings.archive else { return };
    while node.disk.store().is_none() {
        let contents = match archive.owner().await {
            Ok(owner) => Contents::Listed(owner),
            Err(error) => Contents::Failure(error.to_string()),
        };
        *locked(&node.founding.archive) = contents;
        node.news.notify_one();
        sleep(LOOK_PERIOD).await;
    }
}

/// Why this node has no store.
pub(super) fn problems(node: &Node) -> Vec<Problem> {
    if let Some(member) = possible_host(node).filter(|member| !locked(&node.peers).old().contains(member)) {
        return vec![Problem::StoreUnknown { node: member }];
    }
    let mut problems = vec![Problem::NotFounded { reason: waits_for(node), may_exist: may_exist(node) }];
    let members = node.context.topology.members();
    // An old member does not say whether it is the founder.
    if members.len() > 1 && locked(&node.peers).old().is_empty() {
        let reason = founder_mistake(node).or_else(|| missing_members(node, &members));
        problems.extend(reason.map(|reason| Problem::NoFounder { reason }));
    }
    problems
}

pub(super) fn waits_for(node: &Node) -> String {
    obstacle(node).unwrap_or_else(|| "it is being founded".to_owned())
}

/// Whether this node may have lost a store, although no member is known to have one. Silence does not show that none exists.
fn may_exist(node: &Node) -> bool {
    let topology = &node.context.topology;
    let has_answers = topology.has_met_seeds() && topology.members().len() > 1;
    !(has_answers || topology.is_first_to_start()) || archived_store(node).is_some() || awaits_init(node)
}

/// Of two stores, a node joins only the one that serves.
fn existing_store(node: &Node) -> Option<StoreInfo> {
    let peers = locked(&node.peers);
    let serving =
        peers.open().filter(|(member, _)| peers.origin(member).is_none_or(|origin| !origin.rejects_calls));
    serving.filter_map(|(_, heartbeat)| heartbeat.store).find(|store| store.is_valid())
}

/// Why this node may not found the store now. A founder that has lost its disk must find the old store, not found a second.
fn obstacle(node: &Node) -> Option<String> {
    // In this order: the seeds introduce the members, and the members' answers show the founders.
    let has_met_seeds = node.context.topology.has_met_seeds();
    let members = node.context.topology.members();
    let possible_host = possible_host(node);
    let old = locked(&node.peers).old().first().map(too_old);
    if let Some(mistake) = old.or_else(|| founder_mistake(node)).or_else(|| missing_members(node, &members)) {
        Some(mistake)
    } else if !node.settings.is_founder {
        let archived = archived_store(node).filter(|_| has_met_seeds && possible_host.is_none());
        archived.or_else(|| Some("this node waits for the founder, which must open the store".to_owned()))
    } else if !has_met_seeds {
        Some(UNMET_SEEDS.to_owned())
    } else if !members.contains(&node.context.me) {
        Some("the founder is in no ring".to_owned())
    } else if let Some(member) = possible_host {
        Some(format!("the founder waits until `{member}` has answered that it has no store"))
    } else {
        archived_store(node).or_else(|| awaits_init(node).then(|| UNINITIALISED.to_owned()))
    }
}

/// Says so unless the archive has answered that it has no store.
fn archived_store(node: &Node) -> Option<String> {
    let archive = node.settings.archive.as_ref()?;
    match &*locked(&node.founding.archive) {
        Contents::Listed(Owner::Nobody) => None,
        Contents::Listed(Owner::NoFolder) => Some(format!(
            "the archive's folder {archive} does not exist, so its volume may be unmounted and have a store. Mount it, or correct \
             the setting. Only at the first start of a new store, create the folder with `mkdir`, for the user of this node"
        )),
        Contents::Unknown => {
            Some(format!("the archive {archive}, which may have a store, has not answered yet"))
        }
        Contents::Failure(error) => Some(format!("its archive may have a store: {error}")),
        Contents::Listed(Owner::Store(StoreInfo { id: store, .. })) => Some(format!(
            "this node has no store, and its archive has the store {store:016x}. Check the data directory. If all disks are lost, \
             stop the founder and run `clusterluck durable restore --archive {archive} --node <id> --data-dir <folder>`. \
             A new store needs a new archive"
        )),
    }
}

/// Such a founder cannot tell a lost folder from a first start.
fn awaits_init(node: &Node) -> bool {
    let is_commanded = Arc::strong_count(&node.founding.commands) > 1;
    node.settings.is_founder && node.context.topology.may_miss_members() && !is_commanded
}

/// Says so if the founder expects more members.
fn missing_members(node: &Node, members: &[NodeId]) -> Option<String> {
    let peers = locked(&node.peers);
    let founders =
        members.iter().filter_map(|member| peers.origin(member)).filter(|origin| origin.is_founder);
    let own = node.settings.is_founder.then_some(node.settings.founding_members as u64);
    let expected = founders.map(|origin| origin.founding_members).chain(own).max()?;
    let known = members.len() as u64;
    (1..expected).contains(&known).then(|| {
        format!("the founder has no seeds, and knows {known} of the {expected} members of `expect` or CLUSTERLUCK_EXPECT: the others may have a store")
    })
}

/// A member that has not answered that it has no store.
fn possible_host(node: &Node) -> Option<NodeId> {
    let (members, peers) = (node.context.topology.members(), locked(&node.peers));
    members.into_iter().find(|member| match peers.standing(member) {
        Some(Standing::Open(heartbeat)) => heartbeat.store.is_some(),
        Some(Standing::Closed { has_files }) => *has_files,
        None => *member != node.context.me,
    })
}

/// Why the members do not have exactly one founder. Two founders would each hear that the other has no store.
fn founder_mistake(node: &Node) -> Option<String> {
    let members = node.context.topology.members();
    let (me, peers) = (&node.context.me, locked(&node.peers));
    let mut founders = BTreeSet::from_iter(node.settings.is_founder.then_some(me));
    let mut named = BTreeMap::from_iter(node.settings.named_founder.as_ref().map(|named| (me, named)));
    let mut unknown = Vec::new();
    for member in members.iter().filter(|member| *member != me) {
        if let Some(origin) = peers.origin(member) {
            founders.extend(origin.is_founder.then_some(member));
            named.extend(origin.named.as_ref().map(|named| (member, named)));
        } else {
            unknown.push(member.as_str());
        }
    }
    match founders.len() {
        1 => None,
        // It has not opened the store yet.
        0 if named.values().any(|named| unknown.contains(&named.id.as_str())) => None,
        0 if named.is_empty() => Some(UNNAMED.to_owned()),
        0 => Some(format!("no member is its founder{}", describe(&named))),
        _ => Some(format!("each of {} is configured as its founder{}", list(founders), describe(&named))),
    }
}

/// The founder that each member names, and the setting.
fn describe(named: &BTreeMap<&NodeId, &NamedFounder>) -> String {
    let mut nodes = BTreeMap::<_, Vec<_>>::new();
    for (node, NamedFounder { id, setting }) in named {
        nodes.entry((id, setting)).or_default().push(*node);
    }
    let sentences = nodes.into_iter().map(|((id, setting), nodes)| {
        format!(
            "; on {} the founder is `{}`, set by {}",
            list(nodes),
            id.escape_debug(),
            setting.escape_debug()
        )
    });
    Vec::from_iter(sentences).concat()
}

pub(super) fn list<'a>(nodes: impl IntoIterator<Item = &'a NodeId>) -> String {
    Vec::from_iter(nodes.into_iter().map(NodeId::as_str)).join(", ")
}

/// A node may wait for days, and a bucket charges for each listing.
const LOOK_PERIOD: Duration = Duration::from_secs(3);
const UNINITIALISED: &str = "the founder has no seeds, so it cannot know whether other machines have the store. If this is the first start of a new store, run `clusterluck durable init` on this node";
const UNMET_SEEDS: &str =
    "the founder waits until every address to `meet` has answered, and one of them must be another node's";
const UNNAMED: &str = "no member names a founder: set CLUSTERLUCK_DURABLE if the program starts with `App::open` or `from_env`, and otherwise `App::founder`, or `durable` in Python";
