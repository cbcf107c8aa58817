//! What a writer takes of the queue, turn by turn.

use bytes::Bytes;
use netcore::internal::CallId;

use super::super::bulk::PIECE_BYTES_MAX;
use super::super::message::Subject;
use super::*;
use crate::proto::frame::Flags;

const CONTROL_MAX: usize = 100;

fn cast(server: &str, bytes: usize) -> Message {
    let server = ServerName::new(server).unwrap();
    Message::new(Subject::Cast { server }, vec![0; bytes].into(), None)
}

fn taken_batch(queue: &mut Queue) -> Batch {
    let mut batch = Batch::default();
    queue.take(&mut batch, &mut PendingCalls::new(8), Instant::now());
    batch
}

/// What one turn of a writer takes, read by the peer at once: the control frames, then the sizes of bodies,
/// in order.
fn taken(queue: &mut Queue) -> (Vec<Control>, Vec<usize>) {
    let batch = taken_batch(queue);
    if let Some(milestone) = batch.milestone {
        queue.milestone_read(milestone, Instant::now());
    }
    let control = batch.control;
    let messages = batch.messages.iter().map(|message| message.body.len());
    let sizes = messages.chain(batch.bulk.iter().map(|piece| piece.body.len())).collect();
    (control, sizes)
}

fn all_taken(queue: &mut Queue) -> Vec<usize> {
    let mut all = Vec::new();
    while queue.messages() > 0 {
        all.extend(taken(queue).1);
    }
    all
}

fn receives(unfinished_messages: u64, unfinished_bytes: usize) -> Receives {
    Receives { message_bytes: 4 << 20, unfinished_bytes: unfinished_bytes as u64, unfinished_messages }
}

/// Empty queue, for a peer with the default limits.
fn empty_queue() -> Queue {
    let mut queue = Queue::new(CONTROL_MAX, Instant::now());
    queue.session_begins(receives(1_024, 8 << 20));
    queue
}

/// Empty queue of a link whose peer has read some bulk in no time.
fn queue_of_a_fast_link() -> Queue {
    let mut queue = empty_queue();
    queue.push(cast("big", 2 << 20));
    all_taken(&mut queue);
    queue
}

#[tokio::test]
async fn a_small_message_overtakes_bulk_for_another_server_only() {
    let mut queue = queue_of_a_fast_link();
    queue.push(cast("big", 5 * PIECE_BYTES_MAX));
    queue.push(cast("big", 1));
    queue.push(cast("small", 2));
    let full = PIECE_BYTES_MAX;
    assert_eq!(all_taken(&mut queue), [2, full, full, full, full, full, 1]);
    assert_eq!(queue.bytes(), 0);
}

#[tokio::test]
async fn large_messages_for_different_servers_take_turns() {
    let mut queue = queue_of_a_fast_link();
    queue.push(cast("a", 3 * PIECE_BYTES_MAX));
    queue.push(cast("b", PIECE_BYTES_MAX + 1));
    queue.push(cast("a", 20_000));
    let full = PIECE_BYTES_MAX;
    assert_eq!(all_taken(&mut queue), [full, full, full, 1, full, 20_000]);
}

#[tokio::test]
async fn bulk_gets_a_quarter_while_messages_wait() {
    let mut queue = empty_queue();
    queue.push(cast("big", 1 << 20));
    for _ in 0..1_000 {
        queue.push(cast("small", 1_000));
    }
    let (mut small, mut bulk) = (0, 0);
    while queue.messages() > 1 {
        for bytes in taken(&mut queue).1 {
            if bytes == 1_000 { small += bytes } else { bulk += bytes }
        }
    }
    assert!(bulk > small / 4 && small > bulk, "{small} and {bulk} bytes");
}

#[tokio::test]
async fn messages_half_sent_by_a_session_that_ends_are_sent_whole_by_the_next() {
    let mut queue = empty_queue();
    queue.push(cast("big", 5 * PIECE_BYTES_MAX));
    queue.push(cast("big", 1));
    queue.push(cast("bigger", 9 * PIECE_BYTES_MAX));
    assert!(taken(&mut queue).1.len() > 1);
    assert_eq!(queue.session_lost(Instant::now(), &mut PendingCalls::new(8)), 0);
    assert_eq!((queue.messages(), queue.holds_older()), (3, false));
    queue.session_begins(receives(1_024, 8 << 20));
    assert_eq!(all_taken(&mut queue).iter().sum::<usize>(), 14 * PIECE_BYTES_MAX + 1);
}

#[tokio::test]
async fn a_call_nobody_waits_for_is_not_sent() {
    let mut queue = empty_queue();
    let server = ServerName::new("server").unwrap();
    let subject = Subject::Call { id: CallId(1), server, deadline: Instant::now(), takes_stream: false };
    queue.push(Message::new(subject, Bytes::new(), None));
    assert_eq!(taken(&mut queue), (vec![], vec![]));
    assert_eq!(queue.bytes(), 0);
}

#[tokio::test]
async fn small_messages_do_not_wait_for_bulk_to_be_sealed_nor_bulk_for_them_twice() {
    let mut queue = queue_of_a_fast_link();
    queue.push(cast("big", 1 << 20));
    for _ in 0..3 {
        queue.push(cast("small", 10));
        assert_eq!(taken(&mut queue).1, [10]);
        queue.push(cast("small", 10));
        let both = taken(&mut queue).1;
        assert!(both[0] == 10 && both[1] == PIECE_BYTES_MAX, "{both:?}");
    }
}

#[tokio::test]
async fn bulk_waits_until_it_is_read_and_small_messages_do_not() {
    let mut queue = empty_queue();
    queue.push(cast("big", 4 << 20));
    let mut milestones = Vec::new();
    while queue.is_ready() {
        milestones.extend(taken_batch(&mut queue).milestone);
    }
    assert!(queue.messages() > 0 && milestones.len() > 1, "{milestones:?}");
    queue.push(cast("small", 1));
    assert!(queue.is_ready());
    assert_eq!(taken(&mut queue).1, [1]);
    assert!(!queue.is_ready());
    queue.milestone_read(milestones[1], Instant::now());
    assert!(queue.is_ready());
}

#[tokio::test]
async fn the_last_milestone_read_is_answered_however_many_control_frames_wait() {
    let mut queue = empty_queue();
    let milestones: Vec<u64> = {
        let mut peer = empty_queue();
        peer.push(cast("big", 1 << 20));
        std::iter::from_fn(|| taken_batch(&mut peer).milestone).collect()
    };
    while queue.control(Control::Pong(1)) {}
    assert!(milestones.iter().all(|milestone| queue.control(Control::Pong(*milestone))));
    let batch = taken_batch(&mut queue);
    assert_eq!(batch.control.len(), CONTROL_MAX + 1);
    assert_eq!(batch.control[0], Control::Pong(milestones[milestones.len() - 1]));
}

#[tokio::test]
async fn what_goes_ahead_overtakes_all_that_waits() {
    let mut queue = empty_queue();
    queue.push(cast("sink", 1 << 20));
    queue.push(cast("other", 5));
    assert!(queue.has_room_ahead(100));
    queue.push_ahead(cast("sink", 7));
    queue.control(Control::Ping(0));
    let mut batch = Batch::default();
    queue.take(&mut batch, &mut PendingCalls::new(8), Instant::now());
    let ahead: Vec<_> = batch.ahead.iter().map(|message| message.body.len()).collect();
    assert_eq!((batch.control, ahead), (vec![Control::Ping(0)], vec![7]));
    assert!(!queue.has_room_ahead(AHEAD_BYTES_MAX));
}

#[tokio::test]
async fn control_frames_are_bounded() {
    let mut queue = empty_queue();
    let admitted = (0..2 * CONTROL_MAX as u64).filter(|&id| queue.control(Control::Pong(id))).count();
    assert_eq!(admitted, CONTROL_MAX);
}

#[tokio::test(start_paused = true)]
async fn a_large_message_waits_for_room_at_the_peer_and_none_begins_before_it() {
    let mut queue = queue_of_a_fast_link();
    let full = PIECE_BYTES_MAX;
    queue.bulk.session_begins(receives(8, 6 * full));
    queue.push(cast("a", 4 * full + 1));
    assert_eq!(taken(&mut queue).1, [full, full]);
    queue.push(cast("b", 4 * full + 2));
    // It would fit beside the first, but not before the second. What is whole in one piece needs no room.
    queue.push(cast("c", full + 3));
    queue.push(cast("d", 20_000));
    assert_eq!(all_taken(&mut queue), [full, 20_000, full, 1, full, full, full, 3, full, full, 2]);
}

/// A sender's queue, read by a receiver that takes what it says and no more, while sessions end and others begin.
#[tokio::test]
async fn whatever_is_sent_fits_what_the_peer_holds_and_arrives_once() {
    use crate::proto::reassembly::{PartialKey, Reassembly};

    for seed in 0..200_u64 {
        let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
        let mut below = |bound: u64| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 33) % bound
        };
        let (messages, bytes) = (1 + below(4), 200_000 + below(800_000) as usize);
        let mut queue = empty_queue();
        queue.session_begins(receives(messages, bytes));
        let mut peer = Reassembly::new(200_000, bytes);
        let (mut pushed, mut whole) = (0, 0);
        let mut unfinished = std::collections::BTreeSet::new();
        for step in 0.. {
            match below(if step < 250 { 10 } else { 3 }) {
                7..=8 => {
                    queue.push(cast(&format!("server {}", below(12)), 20_000 + below(180_000) as usize));
                    pushed += 1;
                }
                9 if below(4) == 0 => {
                    assert_eq!(queue.session_lost(Instant::now(), &mut PendingCalls::new(8)), 0);
                    queue.session_begins(receives(messages, bytes));
                    peer = Reassembly::new(200_000, bytes);
                    unfinished.clear();
                }
                _ if step >= 300 && queue.messages() == 0 => break,
                _ => {}
            }
            let batch = taken_batch(&mut queue);
            assert!(step < 300 || !batch.bulk.is_empty(), "seed {seed}: bulk that waits goes on");
            for piece in &batch.bulk {
                let (key, last) =
                    (PartialKey { reply: false, id: piece.id }, piece.flags.contains(Flags::LAST));
                match &piece.first {
                    Some(_) if last => whole += 1,
                    Some(first) => {
                        peer.begin(key, (), first.head.total_bytes, &piece.body).unwrap();
                        unfinished.insert(piece.id);
                    }
                    None => {
                        whole += usize::from(peer.proceed(key, &piece.body, last).unwrap().is_some());
                        if last {
                            unfinished.remove(&piece.id);
                        }
                    }
                }
                assert!(unfinished.len() as u64 <= messages, "seed {seed}");
            }
            if let Some(milestone) = batch.milestone {
                queue.milestone_read(milestone, Instant::now());
            }
        }
        assert_eq!(whole, pushed, "seed {seed}");
    }
}

/// Small messages that wait behind a large one for their server have a piece's worth of bytes a turn, and not one message.
#[tokio::test]
async fn small_messages_behind_a_large_one_are_not_starved_by_bulk_for_another_server() {
    let mut queue = queue_of_a_fast_link();
    queue.push(cast("big", 4 << 20));
    queue.push(cast("mixed", 20_000));
    for _ in 0..1_000 {
        queue.push(cast("mixed", 100));
    }
    let mut bulk = 0;
    while queue.bulk.serves(&ServerName::new("mixed").unwrap()) {
        bulk += taken(&mut queue).1.iter().filter(|bytes| **bytes > 20_000).sum::<usize>();
    }
    assert!(bulk < 1 << 20, "{bulk} bytes went before them");
}
