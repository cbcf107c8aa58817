//! The sessions between nodes, and the delivery of messages.

use std::collections::BTreeMap;

use super::world::{Happening, Ix, World, id};
use crate::proto::{Input, Message};

#[derive(Default)]
pub(super) struct Network {
    /// The number of the session between two nodes, the lower first, and whether there is one.
    links: BTreeMap<(Ix, Ix), (u64, bool)>,
    /// Messages that wait at their senders for the next session. Their receiver may have been restarted by then.
    unsent: Vec<Sent>,
}

pub(super) struct Sent {
    from: Ix,
    /// The sender's run.
    run: u64,
    to: Ix,
    message: Message,
}

impl Network {
    fn link(&self, one: Ix, other: Ix) -> (u64, bool) {
        self.links.get(&(one.min(other), one.max(other))).copied().unwrap_or((0, true))
    }
}

impl World {
    pub(super) fn send(&mut self, from: Ix, to: Ix, message: Message) {
        self.report.messages += 1;
        let Some(run) = self.hosts[from].as_ref().map(|host| host.run) else { return };
        if self.is_quiet || !self.random.one_in(200) {
            self.transmit(Sent { from, run, to, message });
        }
    }

    fn transmit(&mut self, sent: Sent) {
        let (link, is_up) = self.network.link(sent.from, sent.to);
        if !is_up {
            // The queue of a link without a session is short.
            if self.network.unsent.len() < UNSENT_MAX {
                self.network.unsent.push(sent);
            }
            return;
        }
        // Messages are reordered, because a machine must not depend on their order.
        let delay_us =
            40 + self.random.below(300) + if self.random.one_in(30) { self.random.below(300_000) } else { 0 };
        self.after(delay_us, Happening::Arrival { sent, link });
    }

    pub(super) fn arrive(&mut self, sent: Sent, link: u64) {
        if self.network.link(sent.from, sent.to) == (link, true) {
            self.input(sent.to, Input::Message { from: id(sent.from), message: sent.message });
        } else if self.is_running(sent.from, sent.run) && self.random.one_in(2) {
            // It had not left its sender when the session ended.
            self.transmit(sent);
        }
    }

    /// A node notices that a session has begun or ended.
    pub(super) fn notice(&mut self, node: Ix, peer: Ix, link: u64, is_up: bool) {
        if self.network.link(node, peer) == (link, is_up) {
            let peer = id(peer);
            self.input(node, if is_up { Input::Reachable(peer) } else { Input::Unreachable(peer) });
        }
    }

    /// Connects or disconnects two nodes. Each notices that after its own delay.
    pub(super) fn relink(&mut self, one: Ix, other: Ix, is_up: bool) {
        let link = self.number();
        self.network.links.insert((one.min(other), one.max(other)), (link, is_up));
        for (node, peer) in [(one, other), (other, one)] {
            let notices_us = self.random.below(if is_up { 2_000 } else { 300_000 });
            self.after(notices_us, Happening::Link { node, peer, link, is_up });
        }
        for sent in std::mem::take(&mut self.network.unsent) {
            if self.is_running(sent.from, sent.run) {
                self.transmit(sent);
            }
        }
    }

    pub(super) fn connect(&mut self, one: Ix, other: Ix) {
        if self.hosts[one].is_some() && self.hosts[other].is_some() {
            self.relink(one, other, true);
        }
    }
}

/// The limit for all links together.
const UNSENT_MAX: usize = 256;
