//! Draws random programs. Any node may stand inside any other, except where the guide forbids that.

use sim::Random;

use super::program::{Group, Leaf, Node, Outage, Pairing, Program, Shape, Symptom, Undo, Wrapping, rounds};

/// What the programs of a class are made of. A choice that is listed twice is twice as likely.
#[derive(Clone, Copy)]
pub(super) struct Grammar {
    pub(super) leaves: &'static [Leaf],
    pub(super) groups: &'static [Group],
    /// `None` is an effect without an undo action.
    pub(super) pairings: &'static [Option<Pairing>],
    pub(super) has_failing_undos: bool,
    /// In a journal of release 0.1.4, a scope directly inside a `map` lacks the name of its item.
    pub(super) has_items_in_blocks: bool,
}

struct Maker {
    grammar: Grammar,
    leaves: Vec<Leaf>,
    has_outages: bool,
    random: Random,
    ids: u64,
    signals: Vec<(u64, String)>,
}

impl Grammar {
    /// One saga whose provider never fails. It has `special` once, and may have `extra` leaves.
    pub(super) fn saga(self, seed: u64, special: Leaf, extra: &[Leaf], is_cancelled: bool) -> Program {
        let mut maker = Maker::new(self, seed, extra, false);
        let around = Around::default().inside(Group::Saga, 0);
        let parts = vec![
            maker.leaf(Leaf::Sleep, &around),
            maker.tree(2, &around, Some(special)),
            maker.tree(1, &around, None),
            maker.leaf(Leaf::Sleep, &around),
        ];
        let root = maker.root(Group::Saga, parts);
        let cancelled_at = is_cancelled.then(|| 1 + maker.random.below(7));
        Program { root, signals: maker.signals, cancelled_at, restarts: false, rewords_failures: false }
    }

    /// A program whose provider has outages. It begins and ends with the [`COMMON_STEPS`].
    pub(super) fn fallible(self, seed: u64, extra: &[Leaf]) -> Program {
        let mut maker = Maker::new(self, seed, extra, true);
        let has_no_saga = self.pairings.contains(&None) && maker.random.one_in(4);
        let outermost = if has_no_saga { Group::Block } else { Group::Saga };
        let around = Around::default().inside(outermost, 0);
        let first = maker.leaf(Leaf::Step, &around);
        let mut last = maker.leaf(Leaf::Step, &around);
        // A late failure leaves the most to undo.
        last.outage = maker.random.one_in(2).then(|| maker.outage());
        let parts = vec![first, maker.tree(3, &around, None), maker.tree(1, &around, None), last];
        let root = maker.root(outermost, parts);
        let restarts = maker.random.one_in(10);
        Program { root, signals: maker.signals, cancelled_at: None, restarts, rewords_failures: false }
    }
}

/// The groups around a node with their seeds, the outermost first.
#[derive(Default)]
struct Around(Vec<(Group, u64)>);

impl Around {
    fn inside(&self, group: Group, seed: u64) -> Self {
        Self([&self.0[..], &[(group, seed)]].concat())
    }

    fn has(&self, groups: &[Group]) -> bool {
        self.0.iter().any(|(group, _)| groups.contains(group))
    }

    fn has_in_this_run(&self, groups: &[Group]) -> bool {
        let mut own = self.0.iter().rev().take_while(|(group, _)| *group != Group::Delegated);
        own.any(|(group, _)| groups.contains(group))
    }

    /// How often the node is executed.
    fn times(&self) -> u64 {
        let loops = self.0.iter().filter(|(group, _)| matches!(group, Group::Loop | Group::Map));
        loops.map(|(_, seed)| rounds(*seed)).product()
    }

    fn allows_group(&self, group: Group) -> bool {
        use Group::*;
        match group {
            // Compensation must not be dropped.
            Saga | ByHand => !self.has_in_this_run(&[TryJoin, Timeout, Deadline]),
            // A dry run lists only 32 operations.
            Loop | Map => self.times() <= 2,
            _ => true,
        }
    }

    fn allows_leaf(&self, leaf: Leaf) -> bool {
        use Leaf::*;
        match leaf {
            // A signal has no scope, and is sent to the outermost run.
            Signal | Race | Payment | Transfer => !self.has(&[Group::Map, Group::Delegated]),
            // One step undoes all effects of a child, so they must have reached the provider when it ends.
            Call | Transaction | Start | SendTo => !self.has(&[Group::Delegated]),
            _ => true,
        }
    }
}

impl Maker {
    fn new(grammar: Grammar, seed: u64, extra: &[Leaf], has_outages: bool) -> Self {
        let leaves = [grammar.leaves, extra].concat();
        Self { grammar, leaves, has_outages, random: Random::new(seed), ids: 0, signals: Vec::new() }
    }

    fn root(&mut self, outermost: Group, parts: Vec<Node>) -> Node {
        let sequence = self.node(Shape::Group(Group::Sequence, parts), 0, &Around::default());
        self.node(Shape::Group(outermost, vec![sequence]), 0, &Around::default())
    }

    fn tree(&mut self, depth: u32, around: &Around, special: Option<Leaf>) -> Node {
        use Group::*;
        if depth == 0 || self.random.one_in(5) {
            let leaves = Vec::from_iter(self.leaves.iter().copied().filter(|leaf| around.allows_leaf(*leaf)));
            let leaf = special.unwrap_or_else(|| self.choose(&leaves));
            return self.leaf(leaf, around);
        }
        let groups = self.grammar.groups.iter().copied().filter(|group| around.allows_group(*group));
        let group = self.choose(&Vec::from_iter(groups));
        let count = match group {
            Sequence | JoinAll | Unordered | Semaphore => 2 + self.random.below(2),
            TryJoin | Fallback => 2,
            _ => 1,
        };
        let seed = self.random.bits();
        let inside = around.inside(group, seed);
        let at = self.random.below(count);
        let parts =
            (0..count).map(|nth| self.part(depth - 1, &inside, special.filter(|_| nth == at))).collect();
        self.node(Shape::Group(group, parts), seed, around)
    }

    /// A scope often has another one directly inside it, which takes no depth.
    fn part(&mut self, depth: u32, around: &Around, special: Option<Leaf>) -> Node {
        use Group::*;
        let wrapper = match around.0.last() {
            Some((Map, _)) if self.grammar.has_items_in_blocks => Block,
            Some((Map | Scope | Uncancellable, _)) if self.has_outages && self.random.percent(40) => {
                self.choose(&[Scope, Scope, Uncancellable])
            }
            _ => return self.tree(depth, around, special),
        };
        let part = self.tree(depth, &around.inside(wrapper, 0), special);
        self.node(Shape::Group(wrapper, vec![part]), 0, around)
    }

    fn leaf(&mut self, leaf: Leaf, around: &Around) -> Node {
        let seed = self.random.bits();
        let node = self.node(Shape::Leaf(leaf), seed, around);
        if matches!(leaf, Leaf::Signal | Leaf::Race | Leaf::Transfer) {
            for _ in 0..around.times() {
                self.signals.push((self.random.below(8), node.id.to_string()));
            }
        }
        node
    }

    fn node(&mut self, shape: Shape, seed: u64, around: &Around) -> Node {
        let (outage_percent, is_undoable) = match shape {
            Shape::Group(Group::Alerted, _) | Shape::Leaf(Leaf::Verdict) => (50, false),
            Shape::Leaf(Leaf::Transfer) => (80, false),
            Shape::Group(Group::Delegated, _) | Shape::Leaf(Leaf::Start | Leaf::SendTo) => (0, true),
            Shape::Group(..) | Shape::Leaf(Leaf::Sleep | Leaf::Signal | Leaf::Flaky) => (0, false),
            Shape::Leaf(_) if around.has(&[Group::Fallback, Group::Alerted, Group::ByHand]) => (35, true),
            Shape::Leaf(_) => (15, true),
        };
        let outage = (self.has_outages && self.random.percent(outage_percent)).then(|| self.outage());
        let undo =
            if is_undoable && around.has_in_this_run(&[Group::Saga]) { self.undo(around) } else { None };
        // The guide asks for an input in a loop. A replay must also be right with `repeated` in its place.
        let has_input = self.has_outages && (around.times() > 1 || self.random.one_in(4));
        self.ids += 1;
        Node { id: self.ids, seed, shape, has_input, outage, undo }
    }

    fn outage(&mut self) -> Outage {
        use Symptom::*;
        let symptom =
            self.choose(&[Refuses, Refuses, FailsBeforeEffect, FailsAfterEffect, FailsAfterEffect, Hangs]);
        let (from, until) = self.choose(&[(0, 1), (0, 1), (0, 1), (0, 2), (1, 2)]);
        Outage { symptom, from, until, round: self.random.below(3) }
    }

    fn undo(&mut self, around: &Around) -> Option<Undo> {
        let pairing = self.choose(self.grammar.pairings)?;
        let wrapping =
            self.choose(&[Wrapping::Bare, Wrapping::Bare, Wrapping::Bare, Wrapping::Scope, Wrapping::Block]);
        let has_gap = around.times() > 1 && self.grammar.pairings.contains(&None) && self.random.one_in(2);
        let except = has_gap.then(|| self.random.below(2));
        let fails = self.grammar.has_failing_undos && self.random.one_in(20);
        Some(Undo { pairing, wrapping, except, fails })
    }

    fn choose<T: Copy>(&mut self, all: &[T]) -> T {
        *self.random.pick(all).unwrap()
    }
}

/// A bulk rewind needs a name that all its runs have.
pub(super) const COMMON_STEPS: [&str; 2] = ["1", "2"];
