//! The session rule of a pair, compiled from its own source with loom's lock around it, under the orders in which threads can
//! take steps.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

#[path = "../src/proto/pair.rs"]
mod pair;

use std::sync::Arc;
use std::time::Duration;

use loom::sync::Mutex;
use loom::sync::atomic::{AtomicU64, Ordering};
use loom::thread;
use netkernel::DownReason;

use crate::pair::{Claim, Closing, Decision, Handshake, PATIENCE, Pair, Phase};

/// Runs a model under every order of its threads' steps with at most three preemptions, which is where nearly all
/// errors show (Musuvathi and Qadeer, "Iterative Context Bounding", 2007), and which takes a second, not minutes.
fn explore(model: impl Fn() + Send + Sync + 'static) {
    let mut builder = loom::model::Builder::new();
    builder.preemption_bound = Some(3);
    builder.check(model);
}

/// A kernel with one link, reduced to what its handshakes share.
struct Kernel {
    /// What handshakes look at after they have claimed: a shutdown makes a later run of the kernel, as a raised incarnation does.
    run: AtomicU64,
    link: Mutex<Link>,
    /// The connections whose sessions were published, as up (true) and as down.
    events: Mutex<Vec<(u64, bool)>>,
}

struct Link {
    pair: Pair,
    /// The last claim, unless its handshake was aborted.
    claim: Option<Claim>,
}

impl Kernel {
    fn new() -> Arc<Self> {
        let link = Link { pair: Pair::new(true), claim: None };
        Arc::new(Self { run: AtomicU64::new(0), link: Mutex::new(link), events: Mutex::default() })
    }

    /// A handshake that was begun in this run: claims, and then looks whether the run is over.
    fn claim(&self, by: Handshake, run: u64) -> Option<Claim> {
        let claim = {
            let mut link = self.link.lock().unwrap();
            let Decision::Claimed(claim) = link.pair.claim(by, PATIENCE, Duration::ZERO) else { return None };
            link.claim = Some(claim);
            claim
        };
        if self.run.load(Ordering::Relaxed) == run {
            return Some(claim);
        }
        self.release(claim);
        None
    }

    /// The peer has answered. False if the claim was lost or aborted meanwhile.
    fn up(&self, by: Handshake, claim: Claim) -> bool {
        let is_up = {
            let mut link = self.link.lock().unwrap();
            link.claim == Some(claim) && link.pair.up(claim)
        };
        if is_up {
            self.events.lock().unwrap().push((by.connection, true));
        } else {
            self.release(claim);
        }
        is_up
    }

    /// The whole handshake.
    fn connect(&self, by: Handshake, run: u64) -> bool {
        self.claim(by, run).is_some_and(|claim| self.up(by, claim))
    }

    /// The session has ended: that is published before another may begin.
    fn down(&self, by: Handshake, claim: Claim) {
        self.link.lock().unwrap().pair.close(CLOSING);
        self.events.lock().unwrap().push((by.connection, false));
        self.release(claim);
    }

    fn release(&self, claim: Claim) {
        self.link.lock().unwrap().pair.release(claim);
    }

    /// Begins another run, and then ends what was made in the one before.
    fn begin_run(&self, run: u64) {
        self.run.store(run, Ordering::Relaxed);
        let mut link = self.link.lock().unwrap();
        if !link.pair.close(CLOSING) {
            link.claim = None;
        }
    }

    fn phase(&self) -> Option<Phase> {
        self.link.lock().unwrap().pair.phase()
    }
}

fn dial(is_ours: bool, connection: u64) -> Handshake {
    Handshake { is_ours, kernel: 7, connection }
}

#[test]
fn no_handshake_outlives_a_shutdown_that_comes_at_the_same_moment() {
    explore(|| {
        let kernel = Kernel::new();
        let handshakes = [dial(true, 1), dial(false, 2)].map(|by| {
            let kernel = Arc::clone(&kernel);
            thread::spawn(move || kernel.connect(by, 0))
        });
        kernel.begin_run(1);
        let made = handshakes.map(|handshake| handshake.join().unwrap());
        // A session that was up by then is closed in good order.
        let phase = made.contains(&true).then_some(Phase::Closing);
        assert_eq!(kernel.phase(), phase);
    });
}

#[test]
fn a_session_that_stays_was_made_under_the_raised_incarnation() {
    explore(|| {
        let kernel = Kernel::new();
        let raises = {
            let kernel = Arc::clone(&kernel);
            thread::spawn(move || kernel.begin_run(1))
        };
        // What the peer is told at the beginning of the handshake.
        let told = kernel.run.load(Ordering::Relaxed);
        kernel.connect(dial(false, 1), told);
        raises.join().unwrap();
        if kernel.phase() == Some(Phase::Up) {
            assert_eq!(told, 1);
        } else {
            assert_ne!(kernel.phase(), Some(Phase::Ready), "nobody would end it");
        }
    });
}

#[test]
fn of_two_handshakes_at_once_one_makes_the_session() {
    // Dials that cross, and two dials of the peer.
    for first in [dial(true, 1), dial(false, 1)] {
        explore(move || {
            let kernel = Kernel::new();
            let other = {
                let kernel = Arc::clone(&kernel);
                thread::spawn(move || kernel.connect(dial(false, 2), 0))
            };
            let made = [kernel.connect(first, 0), other.join().unwrap()];
            assert!(made[0] != made[1], "{made:?}");
            assert_eq!(kernel.phase(), Some(Phase::Up));
        });
    }
}

#[test]
fn a_session_is_published_as_down_before_the_next_is_as_up() {
    explore(|| {
        let kernel = Kernel::new();
        let first = dial(true, 1);
        let claim = kernel.claim(first, 0).unwrap();
        assert!(kernel.up(first, claim));
        let next = {
            let kernel = Arc::clone(&kernel);
            thread::spawn(move || kernel.connect(dial(false, 2), 0))
        };
        kernel.down(first, claim);
        let events = if next.join().unwrap() {
            vec![(1, true), (1, false), (2, true)]
        } else {
            vec![(1, true), (1, false)]
        };
        assert_eq!(*kernel.events.lock().unwrap(), events);
    });
}

#[test]
fn a_handshake_that_has_lost_its_claim_does_not_release_the_later_one() {
    explore(|| {
        let kernel = Kernel::new();
        let claim = kernel.claim(dial(false, 1), 0).unwrap();
        let later = {
            let kernel = Arc::clone(&kernel);
            thread::spawn(move || kernel.claim(dial(false, 2), 0))
        };
        kernel.release(claim);
        let later = later.join().unwrap().expect("a later dial of the peer waits for no earlier one");
        assert!(kernel.up(dial(false, 2), later));
    });
}

const CLOSING: Closing = Closing { reason: DownReason::Closed, drain: true };
