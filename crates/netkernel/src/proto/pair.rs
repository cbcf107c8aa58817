//! The choice of a pair's session. Both ends may dial simultaneously, so the handshake arbitrates before any message flows. At
//! most one session is being established at a time, and only if none exists.
//!
//! ```text
//!                      no session      Asked: our       Ready: our      Up: same     Up: another   Closing
//!                                      FINISH is out    READY is out    kernel       kernel
//! our dial: WELCOME    claims          waits            waits           has it       probe         waits
//! its dial: FINISH     claims          lower id: no     waits, a later  has it       probe         waits
//!                                      higher: waits    dial claims
//! ```
//!
//! If two dials cross, the lower id's dial wins. That node rejects the other dial, and the other node waits for the outcome of
//! its own. A FINISH that stays unanswered yields to the peer's. A session is `Up` at the dialer on READY, and at the acceptor
//! when it next hears from the dialer.

use std::time::Duration;

use netcore::DownReason;

/// One end's state of the session with its peer.
#[derive(Debug)]
pub(crate) struct Pair {
    is_lower: bool,
    claims: u64,
    present: Option<Present>,
}

#[derive(Debug, Clone, Copy)]
struct Present {
    claim: Claim,
    by: Handshake,
    phase: Phase,
    since: Duration,
    /// Why it closes, once it does.
    closing: Option<Closing>,
}

/// A handshake that wants to make the session of the pair.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Handshake {
    /// This end dialed.
    pub(crate) is_ours: bool,
    /// The number that the peer's kernel has drawn for itself: two kernels of one id differ in it.
    pub(crate) kernel: u64,
    /// The dialer's count of its connections: of two by one kernel the higher is the later one.
    pub(crate) connection: u64,
}

/// The right of one handshake to make the session, and of that session to be the only one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Claim(u64);

/// The session's phase.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    /// Our FINISH is out, its answer has yet to come.
    Asked,
    /// Our READY is out, and the dialer has yet to be heard.
    Ready,
    /// Messages may flow.
    Up,
    /// It ends by GOAWAY.
    Closing,
}

/// How a session closes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Closing {
    pub(crate) reason: DownReason,
    /// Queued messages are sent first.
    pub(crate) drain: bool,
}

/// Whether a handshake may go on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Decision {
    /// The handshake may send its next message. Any previous claimant has lost the claim.
    Claimed(Claim),
    /// Another decision is pending. Check again when it changes, or after this time.
    Wait(Duration),
    /// This very kernel has the session: a dialer has what it dialed for, and an acceptor refuses.
    Connected,
    /// Refuse: this end's own dial goes on.
    Crossed,
    /// Another kernel of this id has the session. It keeps the session if it lives.
    Probe,
}

impl Pair {
    /// A pair without a session. `is_lower`: this end has the lower id.
    pub(crate) fn new(is_lower: bool) -> Self {
        Self { is_lower, claims: 0, present: None }
    }

    /// Decides about a handshake, before its FINISH is sent or answered. `patience` is how long an unanswered FINISH or READY
    /// keeps others waiting.
    pub(crate) fn claim(&mut self, by: Handshake, patience: Duration, now: Duration) -> Decision {
        if let Some(present) = &self.present {
            let left = (present.since + patience).saturating_sub(now);
            let gives_way = match present.phase {
                Phase::Closing => return Decision::Wait(FOR_ITS_END),
                Phase::Up if present.by.kernel == by.kernel => return Decision::Connected,
                Phase::Up => return Decision::Probe,
                Phase::Asked if left.is_zero() => !by.is_ours,
                Phase::Asked if self.is_lower && !by.is_ours => return Decision::Crossed,
                // A kernel that dials again has abandoned its previous dial.
                Phase::Ready => {
                    !by.is_ours && present.by.kernel == by.kernel && present.by.connection < by.connection
                }
                Phase::Asked => false,
            };
            if !gives_way {
                return Decision::Wait(if left.is_zero() { FOR_ITS_END } else { left });
            }
        }
        self.claims += 1;
        let claim = Claim(self.claims);
        let phase = if by.is_ours { Phase::Asked } else { Phase::Ready };
        self.present = Some(Present { claim, by, phase, since: now, closing: None });
        Decision::Claimed(claim)
    }

    /// Both ends know of the session. False if the claim was lost meanwhile.
    pub(crate) fn up(&mut self, claim: Claim) -> bool {
        let present = self.present.as_mut().filter(|present| present.claim == claim);
        present.is_some_and(|present| {
            present.phase = Phase::Up;
            true
        })
    }

    /// Closes the session gracefully. The first reason wins, but a later call can cancel draining. Returns `false` if there is
    /// no established session.
    pub(crate) fn close(&mut self, closing: Closing) -> bool {
        let Some(present) = &mut self.present else { return false };
        if !matches!(present.phase, Phase::Up | Phase::Closing) {
            return false;
        }
        present.phase = Phase::Closing;
        let first = present.closing.get_or_insert(closing);
        first.drain &= closing.drain;
        true
    }

    /// Allows another session, after the handshake failed or the session's end was published.
    pub(crate) fn release(&mut self, claim: Claim) {
        self.present.take_if(|present| present.claim == claim);
    }

    pub(crate) fn phase(&self) -> Option<Phase> {
        self.present.map(|present| present.phase)
    }

    /// How the session closes, if it does.
    pub(crate) fn closing(&self) -> Option<Closing> {
        self.present.and_then(|present| present.closing)
    }

    /// The kernel that has the session, while messages may flow or it closes.
    pub(crate) fn kernel(&self) -> Option<u64> {
        let has_begun = |present: &Present| matches!(present.phase, Phase::Up | Phase::Closing);
        self.present.filter(has_begun).map(|present| present.by.kernel)
    }
}

/// How long FINISH and READY wait for their answers before others may go on.
pub(crate) const PATIENCE: Duration = Duration::from_secs(1);
/// The end of a session or handshake is always signalled. This bounds the wait in case the signal is missed.
const FOR_ITS_END: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    const KERNEL: u64 = 7;

    fn dial(is_ours: bool, connection: u64) -> Handshake {
        Handshake { is_ours, kernel: KERNEL, connection }
    }

    /// A pair at this phase, by a dial from either end, and the claim that brought it there.
    fn at(is_lower: bool, is_ours: bool, phase: Phase) -> (Pair, Claim) {
        let mut pair = Pair::new(is_lower);
        let Decision::Claimed(claim) = pair.claim(dial(is_ours, 5), PATIENCE, Duration::ZERO) else {
            panic!("nothing stands in its way")
        };
        if matches!(phase, Phase::Up | Phase::Closing) {
            assert!(pair.up(claim));
        }
        if phase == Phase::Closing {
            assert!(pair.close(Closing { reason: DownReason::Disconnected, drain: true }));
        }
        assert_eq!(pair.phase(), Some(phase));
        (pair, claim)
    }

    fn claims(decision: Decision) -> bool {
        matches!(decision, Decision::Claimed(_))
    }

    #[test]
    fn of_crossed_dials_that_of_the_lower_id_goes_on() {
        let later = PATIENCE / 4;
        let (mut lower, _) = at(true, true, Phase::Asked);
        assert_eq!(lower.claim(dial(false, 1), PATIENCE, later), Decision::Crossed);
        let (mut higher, claim) = at(false, true, Phase::Asked);
        assert_eq!(higher.claim(dial(false, 1), PATIENCE, later), Decision::Wait(PATIENCE - later));
        // Refused by the other end, the higher id gives its own dial up.
        higher.release(claim);
        assert!(claims(higher.claim(dial(false, 1), PATIENCE, later)));
    }

    #[test]
    fn a_finish_without_an_answer_gives_way_at_both_ends() {
        for is_lower in [true, false] {
            let (mut pair, first) = at(is_lower, true, Phase::Asked);
            assert!(
                !claims(pair.claim(dial(true, 9), PATIENCE, PATIENCE)),
                "not to another dial of one's own"
            );
            assert!(claims(pair.claim(dial(false, 1), PATIENCE, PATIENCE)));
            assert!(!pair.up(first), "its claim is lost");
            pair.release(first);
            assert_eq!(pair.phase(), Some(Phase::Ready));
        }
    }

    #[test]
    fn a_later_dial_of_the_same_kernel_takes_the_place_of_one_that_was_not_heard() {
        let (mut pair, _) = at(true, false, Phase::Ready);
        assert!(!claims(pair.claim(dial(false, 4), PATIENCE, Duration::ZERO)), "an earlier one");
        assert!(!claims(pair.claim(dial(true, 9), PATIENCE, Duration::ZERO)), "one of this end");
        let namesake = Handshake { kernel: 8, ..dial(false, 9) };
        assert!(!claims(pair.claim(namesake, PATIENCE, Duration::ZERO)));
        assert!(claims(pair.claim(dial(false, 6), PATIENCE, Duration::ZERO)));
    }

    #[test]
    fn a_session_is_kept_from_its_own_kernel_and_from_a_namesake_that_lives() {
        for is_ours in [true, false] {
            let (mut pair, claim) = at(true, is_ours, Phase::Up);
            assert_eq!(pair.kernel(), Some(KERNEL));
            for by in [dial(true, 9), dial(false, 9)] {
                assert_eq!(pair.claim(by, PATIENCE, PATIENCE), Decision::Connected);
                assert_eq!(pair.claim(Handshake { kernel: 8, ..by }, PATIENCE, PATIENCE), Decision::Probe);
            }
            assert!(pair.close(Closing { reason: DownReason::Closed, drain: false }));
            assert!(matches!(pair.claim(dial(false, 9), PATIENCE, PATIENCE), Decision::Wait(_)));
            pair.release(claim);
            assert!(claims(pair.claim(dial(false, 9), PATIENCE, PATIENCE)));
        }
    }

    #[test]
    fn the_first_reason_to_close_counts_and_a_hurry_is_heard() {
        let (mut pair, _) = at(true, true, Phase::Up);
        pair.close(Closing { reason: DownReason::Disconnected, drain: true });
        pair.close(Closing { reason: DownReason::Closed, drain: false });
        assert_eq!(pair.closing(), Some(Closing { reason: DownReason::Disconnected, drain: false }));
        let (mut made, _) = at(true, true, Phase::Asked);
        assert!(!made.close(Closing { reason: DownReason::Closed, drain: false }), "it is given up instead");
    }
}
