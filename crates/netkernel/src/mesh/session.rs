//! A session's lifecycle, and its events for the layers above.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use netcore::{HandshakeError, Peer, PeerEvent, Role};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;
use tracing::Instrument;

use super::handshake::Opening;
use super::registry::Registered;
use crate::link::Abort;
use crate::proto::hello::{Hello, SessionId};
use crate::proto::pair::Claim;
use crate::session::{self, Parts, Running};

/// Lets one more accepted session exist, given back when it is dropped.
pub(super) type Permit = OwnedSemaphorePermit;

/// The right to make the session of a pair, and then that session's place. Dropped, another may begin.
pub(super) struct Claimed {
    pub(super) claim: Claim,
    pub(super) abort: Abort,
    pub(super) session: SessionId,
    pub(super) registered: Registered,
}

impl Drop for Claimed {
    fn drop(&mut self) {
        self.registered.link.release(self.claim);
    }
}

/// Runs the session in a task of the kernel. `pinged`: when an acceptor sent its PING.
pub(super) fn start(
    claimed: Claimed,
    hello: &Hello,
    opening: Opening,
    pinged: Option<Instant>,
    permit: Option<Permit>,
) -> Result<(), HandshakeError> {
    let Registered { shared, link } = &claimed.registered;
    let dispatch = shared.dispatch().ok_or(HandshakeError::Unavailable)?;
    let peer = Arc::new(Peer { node: hello.node.clone(), role: hello.role });
    let keys = opening.keys;
    if keys.as_ref().is_some_and(|keys| keys.common().is_empty()) {
        // Its cookie was retired since its first message.
        return Err(HandshakeError::Authentication);
    }
    if !link.up(claimed.claim, &peer, (hello, &opening.records.heard, keys.clone()), pinged) {
        return Err(HandshakeError::Unavailable);
    }
    // Asked when the session is up: `Kernel::set_keys` passes over those that are not.
    if keys.is_some_and(|keys| !keys.is_settled()) {
        link.prove_keys();
    }
    if peer.role != Role::Control {
        shared.emit(PeerEvent::Up { peer: Arc::clone(&peer) });
    }
    let parts = Parts {
        link: Arc::clone(link),
        peer: Arc::clone(&peer),
        abort: claimed.abort.clone(),
        records: opening.records,
        encoder: opening.encoder,
        dispatch,
        full_servers: Arc::clone(&shared.full_servers),
        limits: Arc::clone(&shared.config.limits),
    };
    // The span is entered for every message, so it must be free when disabled.
    let span = tracing::debug_span!("session", node = %shared.config.id, peer = %peer.node.id);
    let running = span.in_scope(|| session::begin(parts, &shared.tasks));
    Arc::clone(shared).spawn(live(claimed, peer, running, permit).instrument(span));
    Ok(())
}

/// Runs a session and its cleanup. The claim is released last, so that no event of the next session comes first.
async fn live(claimed: Claimed, peer: Arc<Peer>, mut running: Running, permit: Option<Permit>) {
    let Registered { shared, link } = &claimed.registered;
    let end = running.ended().await;
    drop(running);
    drop(permit);
    if end.broke {
        shared.session_lost(&peer.node.id, claimed.session);
        if shared.closing.is_cancelled() {
            shared.is_drained.store(false, Ordering::Relaxed);
        }
    }
    let closed = link.down(end.broke);
    shared.fail_calls_if_down(link);
    if peer.role != Role::Control {
        shared.emit(PeerEvent::Down { peer, reason: closed.unwrap_or(end.reason) });
    }
    shared.report_losses(link);
}
