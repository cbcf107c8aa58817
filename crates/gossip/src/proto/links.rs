//! The links of this node: which it wants, which are up, and with which members it gossips over them.

use std::collections::{BTreeMap, BTreeSet};

use netcore::{Address, NodeId};

/// A node's links, maintained incrementally so that picking a partner takes constant time.
///
/// The caller of [`want`](Self::want) decides that the mesh is full. A partial mesh would change only that caller and
/// [`partners`](Self::partners).
#[derive(Debug, Default)]
pub(crate) struct Links {
    /// Nodes to keep a session to, and where.
    wanted: BTreeMap<NodeId, Address>,
    /// Nodes with a session.
    up: BTreeSet<NodeId>,
    /// Members with a session that were heard from, by id.
    partners: Vec<NodeId>,
    /// Members with a session that have not joined yet, by id.
    joining: Vec<NodeId>,
    /// Members that said they have exactly the roster that is here.
    agreed: BTreeSet<NodeId>,
    /// Nodes whose link may have to change, because their record did.
    touched: BTreeSet<NodeId>,
}

/// What to do about one link.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum LinkChange {
    /// Keep a session to the node at this address.
    Connect(Address),
    /// End the session.
    Disconnect,
}

// Sessions.
impl Links {
    /// Wants a session to the node at this address, or none. Returns what has to be done for that.
    pub(crate) fn want(&mut self, id: &NodeId, address: Option<&Address>) -> Option<LinkChange> {
        match address {
            Some(address) if self.wanted.get(id) == Some(address) => None,
            Some(address) => {
                self.wanted.insert(id.clone(), address.clone());
                Some(LinkChange::Connect(address.clone()))
            }
            None => self.wanted.remove(id).map(|_| LinkChange::Disconnect),
        }
    }

    /// Every node a session is wanted to, and where it is.
    pub(crate) fn wanted(&self) -> impl Iterator<Item = (&NodeId, &Address)> {
        self.wanted.iter()
    }

    pub(crate) fn is_wanted(&self, id: &NodeId) -> bool {
        self.wanted.contains_key(id)
    }

    pub(crate) fn set_up(&mut self, id: NodeId) {
        self.up.insert(id);
    }

    pub(crate) fn set_down(&mut self, id: &NodeId) {
        self.up.remove(id);
    }

    pub(crate) fn is_up(&self, id: &NodeId) -> bool {
        self.up.contains(id)
    }

    /// Marks a node's link for reconciliation.
    pub(crate) fn touch(&mut self, id: NodeId) {
        self.touched.insert(id);
    }

    /// The nodes touched since this was called last.
    pub(crate) fn take_touched(&mut self) -> BTreeSet<NodeId> {
        std::mem::take(&mut self.touched)
    }
}

// Partners.
impl Links {
    /// The members to gossip with, by id.
    pub(crate) fn partners(&self) -> &[NodeId] {
        &self.partners
    }

    /// The members to invite, by id.
    pub(crate) fn joining(&self) -> &[NodeId] {
        &self.joining
    }

    /// Lists a node where it belongs, after its record or its session changed. `has_joined`: whether the member was heard
    /// from; `None` for a node that is no member.
    pub(crate) fn place(&mut self, id: &NodeId, has_joined: Option<bool>) {
        let has_joined = has_joined.filter(|_| self.is_up(id));
        set(&mut self.partners, id, has_joined == Some(true));
        set(&mut self.joining, id, has_joined == Some(false));
    }

    /// A member has exactly the roster that is here. Returns whether that is news, and all partners may agree by now.
    pub(crate) fn agrees(&mut self, id: &NodeId) -> bool {
        self.agreed.insert(id.clone()) && self.agreed.len() >= self.partners.len()
    }

    pub(crate) fn disagrees(&mut self, id: &NodeId) {
        self.agreed.remove(id);
    }

    /// Clears all agreements, because the roster changed.
    pub(crate) fn forget_agreement(&mut self) {
        self.agreed.clear();
    }

    /// Whether exactly these members agree.
    pub(crate) fn have_agreed(&self, members: &[NodeId]) -> bool {
        self.agreed.len() == members.len() && members.iter().all(|id| self.agreed.contains(id))
    }
}

/// Puts an item into an ordered list, or takes it out.
fn set(list: &mut Vec<NodeId>, id: &NodeId, is_in: bool) {
    match (list.binary_search(id), is_in) {
        (Err(at), true) => list.insert(at, id.clone()),
        (Ok(at), false) => drop(list.remove(at)),
        _ => {}
    }
}
