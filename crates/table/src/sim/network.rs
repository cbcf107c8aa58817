//! The sessions between nodes, and the delivery of messages.

use sim::cores::{Link, id};

use super::world::{Happening, Ix, World};
use crate::proto::{Input, Message};

pub(super) struct Sent {
    from: Ix,
    /// The sender's run.
    run: u64,
    to: Ix,
    message: Message,
}

impl World {
    pub(super) fn send(&mut self, from: Ix, to: Ix, message: Message) {
        self.report.messages += 1;
        let Some(run) = self.hosts[from].as_ref().map(|host| host.run) else { return };
        if self.is_quiet || !self.env.random.one_in(200) {
            self.transmit(Sent { from, run, to, message });
        }
    }

    fn transmit(&mut self, sent: Sent) {
        let link = self.network.link(sent.from, sent.to);
        if !link.is_up {
            // The queue of a link without a session is short.
            if self.unsent.len() < UNSENT_MAX {
                self.unsent.push(sent);
            }
            return;
        }
        // Messages are reordered, because a machine must not depend on their order.
        let delay_us = 40
            + self.env.random.below(300)
            + if self.env.random.one_in(30) { self.env.random.below(300_000) } else { 0 };
        self.env.after(delay_us, Happening::Arrival { sent, link });
    }

    pub(super) fn arrive(&mut self, sent: Sent, link: Link) {
        if self.network.link(sent.from, sent.to) == link {
            self.input(sent.to, Input::Message { from: id(sent.from), message: sent.message });
        } else if self.is_running(sent.from, sent.run) && self.env.random.one_in(2) {
            // It had not left its sender when the session ended.
            self.transmit(sent);
        }
    }

    /// A node notices that a session has begun or ended.
    pub(super) fn notice(&mut self, node: Ix, peer: Ix, link: Link) {
        if self.network.link(node, peer) == link {
            let peer = id(peer);
            self.input(node, if link.is_up { Input::Reachable(peer) } else { Input::Unreachable(peer) });
        }
    }

    /// Connects or disconnects two nodes. Each notices that after its own delay.
    pub(super) fn relink(&mut self, one: Ix, other: Ix, is_up: bool) {
        let link = self.network.replace(one, other, is_up);
        for (node, peer) in [(one, other), (other, one)] {
            self.env.within(0, if is_up { 2_000 } else { 300_000 }, Happening::Link { node, peer, link });
        }
        for sent in std::mem::take(&mut self.unsent) {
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
