//! Sessions that end while one end is behind in reading. What was sent arrives or is told as lost, at both ends. Nothing
//! arrives after `Down`.

use std::time::Duration;

use bytes::Bytes;
use netkernel::{CallError, DownReason, Incarnation, MemoryNetwork, Net, PeerEvent, PeerEvents};
use tokio::time::Instant;

use crate::common::line::Line;
use crate::common::{SECOND, TestNode, config, next, node, server, settle, start};

/// What is told until nothing more is, but for dials in vain.
async fn told(events: &mut PeerEvents) -> Vec<PeerEvent> {
    let mut told = Vec::new();
    while let Ok(event) = tokio::time::timeout(SECOND / 100, events.recv()).await {
        told.extend(event.unwrap());
    }
    told.retain(|event| !matches!(event, PeerEvent::Unreachable { .. }));
    told
}

/// Casts one after the other, numbered, of a kilobyte each.
fn cast_numbered(from: &TestNode, to: &TestNode, count: u32) {
    for number in 0..count {
        let mut body = number.to_be_bytes().to_vec();
        body.resize(1_000, 0);
        from.kernel.try_cast(&to.id(), &server("sink"), body.into()).unwrap();
    }
}

/// The numbers of the casts that have arrived.
fn arrived(at: &mut TestNode) -> Vec<u32> {
    let bodies = std::iter::from_fn(|| at.casts.try_recv().ok());
    bodies.map(|(_, body)| u32::from_be_bytes(body[..4].try_into().unwrap())).collect()
}

/// The reader of the slow line dials beside the session, and gives the dial up or has the same session.
#[tokio::test(start_paused = true)]
async fn a_dial_beside_a_session_over_a_slow_line_loses_nothing_that_is_on_its_way() {
    for timeout in [3 * SECOND, 20 * SECOND] {
        let network = MemoryNetwork::new();
        let a = node(&network, "a").await;
        let line = Line::slow(network.host("b"), 2_000);
        let mut b = start(config(&network, "b", 1).transport(line)).await;
        b.connect(&a);
        b.echo(&a, "connected").await.unwrap();
        let mut events = [a.kernel.events(), b.kernel.events()];
        // Half a minute.
        cast_numbered(&a, &b, 60);
        settle().await;
        let dialed = b.kernel.dial(&a.address(), None, timeout).await;
        assert_eq!(dialed.is_ok(), timeout > 5 * SECOND, "{dialed:?}");
        tokio::time::sleep(40 * SECOND).await;
        assert_eq!(arrived(&mut b), (0..60).collect::<Vec<_>>());
        for events in &mut events {
            assert_eq!(told(events).await, []);
        }
        assert_eq!((a.sessions(&b), b.sessions(&a)), (1, 1));
    }
}

/// The way to `b` is dead, which `b` finds out when it dials. `a` learns it from the next handshake.
#[tokio::test(start_paused = true)]
async fn what_a_peer_never_read_of_a_dead_session_is_told_as_lost() {
    let network = MemoryNetwork::new();
    let a = node(&network, "a").await;
    let line = Line::fast(network.host("b"));
    let mut b = start(config(&network, "b", 1).transport(line.clone())).await;
    b.connect(&a);
    b.echo(&a, "connected").await.unwrap();
    a.connect(&b);
    let mut events = [a.kernel.events(), b.kernel.events()];
    line.set_behind(true);
    // What was being read goes through.
    a.kernel.try_cast(&b.id(), &server("nobody"), Bytes::new()).unwrap();
    settle().await;
    cast_numbered(&a, &b, 60);
    settle().await;
    b.kernel.dial(&a.address(), None, 10 * SECOND).await.unwrap();
    a.echo(&b, "again").await.unwrap();
    assert_eq!(arrived(&mut b), []);
    for events in &mut events {
        let told = told(events).await;
        assert!(matches!(told[..], [PeerEvent::Down { .. }, PeerEvent::Up { .. }]), "{told:?}");
    }
    let status = &a.kernel.peers()[0];
    assert!(status.traffic.casts_unconfirmed >= 60, "{status:?}");
    assert_eq!(status.casts_unacknowledged.messages, 0, "its windows are whole again");
}

/// A node becomes a later run of itself while it is behind in reading its peer. The next session waits until both ends are
/// done with the closed one.
#[tokio::test(start_paused = true)]
async fn a_session_closed_while_one_end_is_behind_leaves_no_call_hanging_and_no_window_shut() {
    let network = MemoryNetwork::new();
    let mut a = node(&network, "a").await;
    let line = Line::fast(network.host("b"));
    let b = start(config(&network, "b", 1).transport(line.clone())).await;
    a.connect(&b);
    a.echo(&b, "connected").await.unwrap();
    let mut events = [a.kernel.events(), b.kernel.events()];
    // A call that `a` executes, and casts of which less than a quarter of a window: `a` owes credit for them.
    let call = b.kernel.call(&a.id(), &server("hold"), Bytes::new(), 60 * SECOND);
    let executing = a.held.recv().await.unwrap();
    cast_numbered(&b, &a, 100);
    settle().await;
    line.set_behind(true);
    // What was being read goes through.
    a.kernel.try_cast(&b.id(), &server("nobody"), Bytes::new()).unwrap();
    settle().await;
    b.kernel.set_incarnation(Incarnation(2));
    settle().await;
    assert!(executing.is_cancelled(), "its link is down at that end");
    tokio::time::sleep(5 * SECOND).await;
    assert!(!a.sees(&b), "no session is made before the other end knows that, too");
    line.set_behind(false);
    let begun = Instant::now();
    assert_eq!(call.await, Err(CallError::LinkDown));
    assert!(begun.elapsed() < SECOND, "{:?}", begun.elapsed());
    a.echo(&b, "again").await.unwrap();
    assert_eq!(b.kernel.peers()[0].casts_unacknowledged.messages, 0);
    for events in &mut events {
        let told = told(events).await;
        assert!(matches!(told[..], [PeerEvent::Down { .. }, PeerEvent::Up { .. }]), "{told:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn down_is_told_after_the_last_message_of_a_slow_line() {
    let network = MemoryNetwork::new();
    let a = node(&network, "a").await;
    let line = Line::slow(network.host("b"), 3_000);
    let mut b = start(config(&network, "b", 1).transport(line)).await;
    b.connect(&a);
    b.echo(&a, "connected").await.unwrap();
    let mut events = b.kernel.events();
    cast_numbered(&a, &b, 50);
    a.kernel.disconnect(&b.id(), true);
    let down = next(&mut events, |event| matches!(event, PeerEvent::Down { .. })).await;
    assert!(matches!(down, PeerEvent::Down { reason: DownReason::Closed, .. }), "{down:?}");
    assert_eq!(arrived(&mut b), (0..50).collect::<Vec<_>>());
    settle().await;
    assert_eq!(arrived(&mut b), []);
}

/// A sequence of numbers that is the same in every run.
struct Numbers(u64);

impl Numbers {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % bound
    }
}

/// Casts of all sizes over a slow line, while both ends dial, become later runs of themselves, and the connections break. Each
/// cast arrives or is counted as lost where it was sent. No window stays shut, and one session is left. Casts under way when a
/// closed session breaks are told by `Down` alone, so the count begins anew then.
#[tier::slow]
#[tokio::test(start_paused = true)]
async fn nothing_is_lost_without_a_word_whatever_becomes_of_the_sessions() {
    let mut counted = [0; 2];
    for seed in 0..40 {
        let network = MemoryNetwork::new();
        let moment = Duration::from_millis(1);
        let quick = |name| config(&network, name, 1).backoff(moment, 4 * moment);
        let mut numbers = Numbers(seed);
        let a = start(quick("a")).await;
        let line = Line::slow(network.host("b"), [20_000, 1_000_000][numbers.below(2) as usize]);
        let mut b = start(quick("b").transport(line)).await;
        b.connect(&a);
        a.connect(&b);
        b.echo(&a, "connected").await.unwrap();
        let (mut sent, mut incarnation, closes) = (0_u32, 1, seed % 2 == 0);
        let mut events = a.kernel.events();
        let lost = || {
            let traffic = a.kernel.peers()[0].traffic;
            traffic.messages_dropped + traffic.casts_unconfirmed
        };
        // Of which cast on, and how many were lost before.
        let mut since = (0, 0);
        for _ in 0..30 {
            for _ in 0..numbers.below(30) {
                let mut body = sent.to_be_bytes().to_vec();
                body.resize([10, 500, 3_000, 40_000][numbers.below(4) as usize], 0);
                sent += u32::from(a.kernel.try_cast(&b.id(), &server("sink"), body.into()).is_ok());
            }
            incarnation += 1;
            match numbers.below(if closes { 6 } else { 4 }) {
                0 => drop(a.kernel.dial(&b.address(), None, SECOND).await),
                1 => drop(b.kernel.dial(&a.address(), None, SECOND).await),
                2 => network.reset("a", "b"),
                3 => {}
                4 => a.kernel.set_incarnation(Incarnation(incarnation)),
                _ => b.kernel.set_incarnation(Incarnation(incarnation)),
            }
            for _ in 0..numbers.below(20) {
                tokio::task::yield_now().await;
            }
            tokio::time::sleep(moment * (numbers.below(3) * numbers.below(150)) as u32).await;
            if told_as_closed(&mut events).await {
                since = (sent, lost());
            }
        }
        tokio::time::sleep(400 * SECOND).await;
        if told_as_closed(&mut events).await {
            since = (sent, lost());
        }
        let ((first, before), lost) = (since, lost());
        let arrived = arrived(&mut b).iter().filter(|number| **number >= first).count() as u64;
        let of = u64::from(sent - first);
        assert!(
            arrived + lost - before >= of,
            "seed {seed}: of {of}, {arrived} arrived and {} were told as lost",
            lost - before
        );
        counted[usize::from(closes)] += of;
        let status = &a.kernel.peers()[0];
        // What is not worth a frame is less than a quarter of a window.
        assert!(status.casts_unacknowledged.messages < 1_024, "seed {seed}: {status:?}");
        assert!(status.casts_unacknowledged.bytes < 600_000, "seed {seed}: {status:?}");
        assert_eq!((a.sessions(&b), b.sessions(&a), a.sees(&b)), (1, 1, true), "seed {seed}");
    }
    assert!(counted.iter().all(|casts| *casts > 300), "{counted:?}");
}

/// Whether a link was told as down since this was last asked, because an end had closed it.
async fn told_as_closed(events: &mut PeerEvents) -> bool {
    use DownReason::{Closed, Disconnected, Restarted};
    let mut is_closed = false;
    while let Ok(event) = tokio::time::timeout(Duration::ZERO, events.recv()).await {
        let event = event.unwrap();
        is_closed |= matches!(event, Some(PeerEvent::Down { reason: Closed | Disconnected | Restarted, .. }));
    }
    is_closed
}
