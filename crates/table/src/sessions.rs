//! The session events that a table needs.

use netcore::{NodeId, PeerEvent, PeerEvents, Role};

/// A change of a session with another node.
pub(crate) enum Session {
    Began(NodeId),
    Ended(NodeId),
    Missed,
}

/// The next change of a session. It never completes if there is no network, or after the network has stopped.
pub(crate) async fn next(events: &mut Option<PeerEvents>) -> Session {
    while let Some(from) = events {
        match from.recv().await {
            Ok(Some(PeerEvent::Up { peer })) if peer.role == Role::Node => {
                return Session::Began(peer.node.id.clone());
            }
            Ok(Some(PeerEvent::Down { peer, .. })) if peer.role == Role::Node => {
                return Session::Ended(peer.node.id.clone());
            }
            Ok(Some(_)) => {}
            Ok(None) => *events = None,
            Err(_missed) => return Session::Missed,
        }
    }
    std::future::pending().await
}
