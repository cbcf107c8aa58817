//! Servers by key.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU8, Ordering};

use genserver::{Addr, CallError, Locate, Located, NodeId, testing};

use crate::common::network::on_each_network;
use crate::common::{Echo, Lab, id};

/// As many nodes as there are, beginning with the one of the key's first byte.
struct ByFirstByte(Vec<NodeId>);

impl Locate for ByFirstByte {
    fn locate(&self, key: &[u8], count: usize) -> Located {
        let start = key.first().map_or(0, |byte| usize::from(*byte));
        let turns = self.0.iter().cycle().skip(start % self.0.len().max(1));
        Located {
            nodes: turns.take(count.min(self.0.len())).cloned().collect(),
            layout: [u8::try_from(self.0.len()).unwrap(); 32],
        }
    }
}

fn ring(nodes: &[&str]) -> ByFirstByte {
    ByFirstByte(nodes.iter().copied().map(id).collect())
}

/// Answers by a function, and lists these members.
struct Faulty<F>(F, &'static [&'static str]);

impl<F: Fn(&[u8], usize) -> Located + Send + Sync> Locate for Faulty<F> {
    fn locate(&self, key: &[u8], count: usize) -> Located {
        self.0(key, count)
    }

    fn all_members(&self) -> Vec<NodeId> {
        ring(self.1).0
    }
}

const NODES: &[&str] = &["a", "b", "c"];

fn correct(key: &[u8], count: usize) -> Located {
    ring(NODES).locate(key, count)
}

#[track_caller]
fn assert_caught(rule: &str, views: &[&dyn Locate]) {
    let panic = catch_unwind(AssertUnwindSafe(|| testing::locate_views(views))).unwrap_err();
    let message = panic.downcast::<String>().unwrap();
    assert!(message.contains(rule), "{message}");
}

#[track_caller]
fn assert_answers_caught(rule: &str, answer: impl Fn(&[u8], usize) -> Located + Send + Sync) {
    assert_caught(rule, &[&Faulty(answer, NODES)]);
}

#[test]
fn a_placement_of_public_items_passes_the_suite() {
    testing::locate_views(&[&ring(&[]), &ring(&["a"]), &ring(NODES), &Faulty(correct, NODES)]);
}

#[test]
fn the_suite_catches_each_wrong_answer() {
    let turn = AtomicU8::new(0);
    assert_answers_caught("must not change", |_, count| {
        correct(&[turn.fetch_add(1, Ordering::Relaxed)], count)
    });
    assert_answers_caught("listed twice", |key, count| ring(&["a", "a"]).locate(key, count));
    assert_answers_caught("more than the 0 requested", |key, count| correct(key, count.max(1)));
    assert_answers_caught("the first 2", |_, count| correct(&[u8::from(count == 2)], count));
    assert_answers_caught("the first 4", |key, count| correct(key, count % 4));
    assert_answers_caught("the same layout", |key, count| Located {
        layout: [key.is_empty().into(); 32],
        ..correct(key, count)
    });
    assert_answers_caught("an owner", |key, count| correct(key, if key.len() > 255 { 0 } else { count }));
}

#[test]
fn the_suite_catches_wrong_members() {
    assert_caught("must list `c`", &[&Faulty(correct, &["a", "b"])]);
    assert_caught("repeats a node", &[&Faulty(correct, &["a", "b", "c", "a"])]);
}

#[test]
fn the_suite_catches_a_layout_that_hides_a_difference() {
    assert_caught("different layouts", &[&ring(&["a", "b"]), &ring(&["b", "a"])]);
}

#[test]
fn a_keys_servers_are_asked_in_turn() {
    on_each_network(|network| async move {
        let (a, b) = network.pair().await;
        b.system.spawn("only-here", Lab::default()).await.unwrap();
        let ring = ByFirstByte(vec![a.id(), b.id()]);
        let labs: Vec<Addr<Lab>> = a.system.addrs_of_key(&ring, &[1], 2, "lab");
        let nodes: Vec<_> = labs.iter().map(|lab| lab.node().to_string()).collect();
        assert_eq!(nodes, ["b", "a"]);
        assert_eq!(labs[0].call(Echo(1)).await, Ok(1));
        // The owner does not have it; the next does.
        let labs: Vec<Addr<Lab>> = a.system.addrs_of_key(&ring, &[0], 5, "only-here");
        assert_eq!(labs.len(), 2);
        assert!(matches!(labs[0].call(Echo(2)).await, Err(CallError::NoProc { .. })));
        assert_eq!(labs[1].call(Echo(2)).await, Ok(2));
        assert_eq!(a.system.addrs_of_key::<Lab>(&ByFirstByte(vec![]), b"key", 3, "lab"), []);
    });
}
