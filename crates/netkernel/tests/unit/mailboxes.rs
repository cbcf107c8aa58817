//! Casts for a server that is full, or slow.

use std::sync::Mutex;

use netcore::{Address, Incarnation, Node, NodeId, Refusal, Responder, Role};

use super::*;
use crate::config::Limits;
use crate::log::PeerLog;
use crate::metrics::Labels;

/// Takes so many casts.
struct Takes(Mutex<(Vec<Bytes>, usize)>);

impl Takes {
    fn new(room: usize) -> Arc<Self> {
        Arc::new(Self(Mutex::new((Vec::new(), room))))
    }

    fn set_room(&self, room: usize) {
        self.0.lock().unwrap().1 = room;
    }
}

impl Dispatch for Takes {
    fn cast(&self, _from: &Arc<Peer>, _server: &ServerName, body: Bytes) -> Result<(), Refusal> {
        let (taken, room) = &mut *self.0.lock().unwrap();
        if taken.len() == *room {
            return Err(Refusal::Overloaded);
        }
        taken.push(body);
        Ok(())
    }

    fn call(&self, _from: &Arc<Peer>, _server: &ServerName, _body: Bytes, responder: Responder) {
        responder.refuse(Refusal::NoProc);
    }
}

fn mailboxes(dispatch: &Arc<Takes>) -> Mailboxes {
    let (own, id) = (NodeId::new("own").unwrap(), NodeId::new("peer").unwrap());
    let limits = Arc::new(Limits::default());
    let labels = Labels::of_peer(&own, &id, Role::Node);
    let link = Link::new(labels, (&own, &id), &limits, &Arc::new(PeerLog::new()));
    let node = Node { id, address: Address::new("peer", 1).unwrap(), incarnation: Incarnation(1) };
    let peer = Arc::new(Peer { node, role: Role::Node });
    let dispatch = Arc::clone(dispatch) as Arc<dyn Dispatch>;
    Mailboxes::new(&link, &peer, &dispatch, &Arc::default(), limits.held_bytes_max())
}

fn casts(count: u32) -> Vec<Bytes> {
    (0..count).map(|number| Bytes::copy_from_slice(&number.to_be_bytes())).collect()
}

fn held(link: &Link) -> (usize, usize) {
    let status = link.status().casts_held;
    (status.messages, status.bytes)
}

#[tokio::test]
async fn casts_of_a_slow_server_are_offered_in_order_and_counted_each_once() {
    let (slow, server, all) = (Takes::new(0), ServerName::new("slow").unwrap(), casts(1_000));
    let mut mailboxes = mailboxes(&slow);
    mailboxes.deliver(&server, &all[..600]);
    for room in (0..=1_000).step_by(7) {
        if room == 350 {
            mailboxes.deliver(&server, &all[600..]);
        }
        slow.set_room(room);
        mailboxes.offer_again();
        let came = if room < 350 { 600 } else { 1_000 };
        let left = Load::casts(&all[room.min(came)..came]);
        assert_eq!(held(&mailboxes.link), (came - room.min(came), left.cost_bytes() as usize));
        assert_eq!(mailboxes.hold_for(&server), left.messages > 0);
    }
    slow.set_room(usize::MAX);
    mailboxes.offer_again();
    assert_eq!(slow.0.lock().unwrap().0, all);
    assert!(!mailboxes.hold_any() && held(&mailboxes.link) == (0, 0));
}

#[tokio::test]
async fn what_is_held_at_the_end_is_offered_once_more_and_the_rest_counted() {
    let (full, server) = (Takes::new(0), ServerName::new("full").unwrap());
    let mut mailboxes = mailboxes(&full);
    mailboxes.deliver(&server, &casts(10));
    full.set_room(3);
    let link = Arc::clone(&mailboxes.link);
    drop(mailboxes);
    assert_eq!(full.0.lock().unwrap().0, casts(3));
    assert_eq!((held(&link), link.counters.casts_refused.value()), ((0, 0), 7));
}
