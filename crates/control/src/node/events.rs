//! A node's events, in one stream.

use gossip::MissedEvents;
use netkernel::{PeerEvent, host};

/// An event of the ring or of a link.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Event {
    /// A change of the ring, or of this node's membership.
    Ring(gossip::Event),
    /// A change of a session with another node.
    Link(PeerEvent),
}

/// A stream of [`Event`]s, in order for each of the two kinds. A reader that falls more than 1,024 behind learns how
/// many it missed.
#[derive(Debug)]
pub struct Events {
    ring: gossip::Events,
    links: netkernel::PeerEvents,
    ring_ended: bool,
    links_ended: bool,
}

impl Events {
    /// Merges the events of a ring and of a mesh.
    #[must_use]
    pub fn new(ring: gossip::Events, links: netkernel::PeerEvents) -> Self {
        Self { ring, links, ring_ended: false, links_ended: false }
    }

    /// The next event, or `None` once the node has stopped.
    ///
    /// # Errors
    ///
    /// [`MissedEvents`] if some were overwritten: `Cluster::view` shows the present state.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: no event is lost.
    pub async fn recv(&mut self) -> Result<Option<Event>, MissedEvents> {
        // The two streams end independently. The remaining events of the other are returned first.
        while !(self.ring_ended && self.links_ended) {
            host::select! {
                event = self.ring.recv(), if !self.ring_ended => match event? {
                    Some(event) => return Ok(Some(Event::Ring(event))),
                    None => self.ring_ended = true,
                },
                event = self.links.recv(), if !self.links_ended => match event {
                    Ok(Some(event)) => return Ok(Some(Event::Link(event))),
                    Ok(None) => self.links_ended = true,
                    Err(lagged) => return Err(MissedEvents { count: lagged.missed }),
                },
            }
        }
        Ok(None)
    }
}
