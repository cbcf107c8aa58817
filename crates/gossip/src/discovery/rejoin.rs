//! Rejoins the ring after this node was removed while it was unreachable.
//!
//! A removal does not record whether a policy or an operator made it, so the node infers that. A policy removes only nodes
//! that hung or were partitioned. A node that was reachable throughout was removed by an operator, and stays out.

use std::time::Duration;

use netcore::host::time_of_day;
use tokio::time::Instant;

use crate::liveness::Liveness;
use crate::{Affiliation, Gossip, JoinError, View};

/// Rejoins the ring whenever this node was removed while it was unreachable. It never returns.
pub(super) async fn rejoin_after_removal(gossip: &Gossip) {
    let mut away_at: Option<Instant> = None;
    loop {
        let before = time_of_day();
        tokio::time::sleep(TICK).await;
        // The process was paused. A forward step of the clock looks the same, and is harmless.
        let hung = time_of_day().duration_since(before).is_ok_and(|passed| passed > HUNG_MIN);
        let view = gossip.view();
        if hung || is_cut_off(&view) {
            away_at = Some(Instant::now());
        }
        let was_away = away_at.is_some_and(|at| at.elapsed() < NOTIFIED_WITHIN);
        if let Affiliation::Evicted(ring) = view.affiliation()
            && was_away
        {
            match gossip.join(ring.clone()).await {
                Ok(_) => {
                    tracing::warn!(target: LOG, %ring, "removed while unreachable: this node has rejoined");
                }
                // Another node inserted it concurrently.
                Err(JoinError::AlreadyIn { .. }) => {}
                Err(error) => {
                    tracing::warn!(target: LOG,
                        error = error.to_string(),
                        "removed while unreachable: this node cannot rejoin yet"
                    );
                    tokio::time::sleep(RETRY_DELAY).await;
                    away_at = Some(Instant::now());
                }
            }
        }
    }
}

/// Whether at most half of this node's ring is reachable, not counting members that have restarted during the outage. Only the
/// other side can then have removed members.
///
/// Suspects count as absent. No peer confirms the suspicions of an isolated node, so they can outlast its removal by the others.
fn is_cut_off(view: &View) -> bool {
    let members = view.members();
    let there = members.iter().filter(|member| member.liveness == Liveness::Alive).count();
    view.ring_name().is_some() && members.len() > 1 && (there * 2 <= members.len() || view.vetoes)
}

/// Members gossip once a second, so this adds no wake-ups to an idle node.
const TICK: Duration = Duration::from_secs(1);
/// No policy removes a member that was down for less.
const HUNG_MIN: Duration = Duration::from_secs(5);
/// A returning node learns of its removal from the first member that it contacts.
const NOTIFIED_WITHIN: Duration = Duration::from_secs(30);
/// Its disk may be full.
const RETRY_DELAY: Duration = Duration::from_secs(10);
const LOG: &str = "clusterluck::rejoin";
