//! The member lists of all nodes, and the replication progress of the local list.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use netcore::{Incarnation, NodeId, ServerName};

use super::members::{Change, Instance, ListFull, Member, Members, News, Scope};

/// One node's view of all groups.
#[derive(Debug)]
pub(crate) struct Machine {
    run: u64,
    own: Members,
    /// The groups of each local server, from its first join until it exits.
    groups: BTreeMap<u64, Vec<ServerName>>,
    /// The number of changes to the local list.
    count: u64,
    /// The most recent changes.
    recent: VecDeque<Change>,
    /// The connected nodes.
    readers: BTreeMap<NodeId, Reader>,
    /// The number of updates sent.
    publications: u64,
    /// The lists of other nodes.
    lists: BTreeMap<NodeId, List>,
}

/// Another node's progress in replicating the local list.
#[derive(Debug, Default)]
struct Reader {
    /// The number of changes that the node has acknowledged.
    has: u64,
    /// The sequence number of the update that is in flight to the node.
    awaits: Option<u64>,
}

/// The list of another node.
#[derive(Debug)]
struct List {
    run: u64,
    /// The node's incarnation, according to the session that delivered the list.
    session: Incarnation,
    count: u64,
    members: Members,
}

/// A server joined or left a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Event {
    pub(crate) group: ServerName,
    pub(crate) who: Instance,
    pub(crate) joined: bool,
}

/// An update for nodes that are all at the same change count.
#[derive(Debug)]
pub(crate) struct Publication {
    pub(crate) number: u64,
    pub(crate) to: Vec<NodeId>,
    pub(crate) news: News,
}

/// The outcome of sending an update.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Delivery {
    /// The node acknowledged this many changes.
    Has(u64),
    /// It did not answer.
    Failed,
    /// The node does not support groups.
    KnowsNoGroups,
}

/// The outcome of applying another node's update.
#[derive(Debug)]
pub(crate) struct Received {
    /// The number of changes applied from its list.
    pub(crate) has: u64,
    /// Members that did not fit in its list.
    pub(crate) ignored: usize,
    pub(crate) events: Vec<Event>,
}

/// Membership counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Counts {
    /// Local memberships. A server counts once for each of its groups.
    pub(crate) here: usize,
    /// Memberships on all nodes.
    pub(crate) everywhere: usize,
}

impl Machine {
    pub(crate) fn new(run: u64) -> Self {
        Self {
            run,
            own: Members::default(),
            groups: BTreeMap::new(),
            count: 0,
            recent: VecDeque::new(),
            readers: BTreeMap::new(),
            publications: 0,
            lists: BTreeMap::new(),
        }
    }

    /// Whether a server has joined a group before, and has not exited since.
    pub(crate) fn knows(&self, server: u64) -> bool {
        self.groups.contains_key(&server)
    }

    /// Adds a local server to a group. Returns `None` if it is already a member.
    pub(crate) fn join(&mut self, group: &ServerName, server: u64) -> Result<Option<Event>, ListFull> {
        let member = Member { group: group.clone(), server };
        if !self.own.insert(member.clone())? {
            return Ok(None);
        }
        self.groups.entry(server).or_default().push(group.clone());
        Ok(Some(self.changed(member, true)))
    }

    /// Removes a local server from a group. Returns `None` if it is not a member.
    pub(crate) fn leave(&mut self, group: &ServerName, server: u64) -> Option<Event> {
        let member = Member { group: group.clone(), server };
        if !self.own.remove(&member) {
            return None;
        }
        if let Some(groups) = self.groups.get_mut(&server) {
            groups.retain(|other| other != group);
        }
        Some(self.changed(member, false))
    }

    /// Removes an exited local server from its groups.
    pub(crate) fn ended(&mut self, server: u64) -> Vec<Event> {
        let groups = self.groups.remove(&server).unwrap_or_default();
        groups.iter().filter_map(|group| self.leave(group, server)).collect()
    }

    fn changed(&mut self, member: Member, joined: bool) -> Event {
        self.count += 1;
        if self.recent.len() == RECENT_MAX {
            self.recent.pop_front();
        }
        let who = Instance { node: None, run: self.run, server: member.server };
        let group = member.group.clone();
        self.recent.push_back(Change { member, joined });
        Event { group, who, joined }
    }

    /// Handles a session change, given the incarnation of the node's current session, if any.
    pub(crate) fn session(&mut self, node: &NodeId, now: Option<Incarnation>) -> Vec<Event> {
        match now {
            Some(_) => drop(self.readers.insert(node.clone(), Reader::default())),
            None => drop(self.readers.remove(node)),
        }
        // The current session may have delivered the list before this node saw the session event.
        match self.lists.get(node) {
            Some(list) if Some(list.session) != now => self.forget(node),
            _ => Vec::new(),
        }
    }

    fn forget(&mut self, node: &NodeId) -> Vec<Event> {
        let Some(list) = self.lists.remove(node) else { return Vec::new() };
        list.members.iter().map(|member| list.event(node, member, false)).collect()
    }

    /// Returns the updates that are due.
    pub(crate) fn publish(&mut self) -> Vec<Publication> {
        let mut behind: BTreeMap<u64, Vec<NodeId>> = BTreeMap::new();
        for (node, reader) in &mut self.readers {
            if reader.awaits.is_none() && reader.has != self.count {
                reader.awaits = Some(self.publications);
                behind.entry(reader.has).or_default().push(node.clone());
            }
        }
        let number = self.publications;
        self.publications += 1;
        let publication = |(has, to)| Publication { number, to, news: self.news(has) };
        behind.into_iter().map(publication).collect()
    }

    /// The update for a node that has acknowledged this many changes.
    fn news(&self, has: u64) -> News {
        let missed = self.count.checked_sub(has).and_then(|missed| usize::try_from(missed).ok());
        let known = missed.filter(|missed| *missed <= self.recent.len().min(self.own.len()));
        let scope = match known {
            Some(missed) => {
                let changes = self.recent.range(self.recent.len() - missed..);
                Scope::Since(has, changes.cloned().collect())
            }
            None => Scope::Whole(self.own.iter().cloned().collect()),
        };
        News { run: self.run, count: self.count, scope }
    }

    /// Records the outcome of the update with this sequence number.
    pub(crate) fn delivered(&mut self, node: &NodeId, number: u64, delivery: Delivery) {
        let Some(reader) = self.readers.get_mut(node) else { return };
        // An answer to a different update belongs to an earlier session.
        if reader.awaits != Some(number) {
            return;
        }
        reader.awaits = None;
        match delivery {
            Delivery::Has(has) => reader.has = has,
            Delivery::Failed => {}
            Delivery::KnowsNoGroups => drop(self.readers.remove(node)),
        }
    }

    /// Applies an update to another node's list, received on a session with the given incarnation.
    pub(crate) fn receive(&mut self, from: &NodeId, session: Incarnation, news: News) -> Received {
        let is_known = |list: &List| (list.run, list.session) == (news.run, session);
        let mut events = Vec::new();
        if !self.lists.get(from).is_some_and(is_known) {
            events = self.forget(from);
            let list = List { run: news.run, session, count: 0, members: Members::default() };
            self.lists.insert(from.clone(), list);
        }
        let list = self.lists.get_mut(from).expect("it was there, or was made");
        let changes = match news.scope {
            Scope::Whole(members) if news.count >= list.count => list.differences(members),
            Scope::Since(count, changes) if count == list.count => changes,
            // The update is stale, or earlier ones were lost.
            _ => return Received { has: list.count, ignored: 0, events },
        };
        list.count = news.count;
        let mut ignored = 0;
        for Change { member, joined } in changes {
            let changed = if joined {
                list.members.insert(member.clone()).unwrap_or_else(|ListFull| {
                    ignored += 1;
                    false
                })
            } else {
                list.members.remove(&member)
            };
            if changed {
                events.push(list.event(from, &member, joined));
            }
        }
        Received { has: list.count, ignored, events }
    }

    /// The members of a group, local ones first.
    pub(crate) fn members(&self, group: &ServerName) -> Vec<Instance> {
        let here = self.own.of(group).map(|server| Instance { node: None, run: self.run, server });
        let elsewhere = self.lists.iter().flat_map(|(node, list)| {
            let run = list.run;
            list.members.of(group).map(move |server| Instance { node: Some(node.clone()), run, server })
        });
        here.chain(elsewhere).collect()
    }

    /// The members of a group on this node.
    pub(crate) fn members_here(&self, group: &ServerName) -> Vec<u64> {
        self.own.of(group).collect()
    }

    /// The other nodes that have members of a group.
    pub(crate) fn nodes(&self, group: &ServerName) -> Vec<NodeId> {
        let has_any = |(_, list): &(&NodeId, &List)| list.members.of(group).next().is_some();
        self.lists.iter().filter(has_any).map(|(node, _)| node.clone()).collect()
    }

    /// The nodes that were connected at the last check.
    pub(crate) fn peers(&self) -> BTreeSet<NodeId> {
        self.readers.keys().chain(self.lists.keys()).cloned().collect()
    }

    /// Every group, with its member count per node. `None` is this node.
    pub(crate) fn groups(&self) -> BTreeMap<ServerName, BTreeMap<Option<NodeId>, usize>> {
        let mut groups: BTreeMap<_, BTreeMap<_, usize>> = BTreeMap::new();
        let elsewhere = self.lists.iter().map(|(node, list)| (Some(node), &list.members));
        for (node, members) in std::iter::once((None, &self.own)).chain(elsewhere) {
            for member in members.iter() {
                *groups.entry(member.group.clone()).or_default().entry(node.cloned()).or_default() += 1;
            }
        }
        groups
    }

    pub(crate) fn counts(&self) -> Counts {
        let here = self.own.len();
        let elsewhere: usize = self.lists.values().map(|list| list.members.len()).sum();
        Counts { here, everywhere: here + elsewhere }
    }
}

impl List {
    /// The changes that turn the current members into these.
    fn differences(&self, members: Vec<Member>) -> Vec<Change> {
        let joined = members.iter().filter(|member| !self.members.contains(member));
        let joined = joined.map(|member| Change { member: member.clone(), joined: true }).collect::<Vec<_>>();
        let members: BTreeSet<Member> = members.into_iter().collect();
        let left = self.members.iter().filter(|member| !members.contains(member));
        left.map(|member| Change { member: member.clone(), joined: false }).chain(joined).collect()
    }

    fn event(&self, node: &NodeId, member: &Member, joined: bool) -> Event {
        let who = Instance { node: Some(node.clone()), run: self.run, server: member.server };
        Event { group: member.group.clone(), who, joined }
    }
}

/// Nodes that have missed more changes are sent the whole list.
const RECENT_MAX: usize = 4_096;
