//! Random programs, and the effects that any consistent execution of one has, whoever wins its races.

use sim::Random;

#[derive(Debug)]
pub(super) struct Program {
    pub(super) root: Node,
    /// With the second in which each is sent.
    pub(super) signals: Vec<(u64, String)>,
    pub(super) cancelled_at: Option<u64>,
}

#[derive(Debug)]
pub(super) struct Node {
    pub(super) id: u64,
    /// It determines sizes and times.
    pub(super) seed: u64,
    pub(super) shape: Shape,
}

#[derive(Debug)]
pub(super) enum Shape {
    Leaf(Leaf),
    Group(Group, Vec<Node>),
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Group {
    Sequence,
    Twice,
    TryJoin,
    JoinAll,
    Unordered,
    Semaphore,
    Scope,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Leaf {
    Step,
    Flaky,
    Call,
    Child,
    Sleep,
    Signal,
    /// A signal against a deadline.
    Race,
    /// A child against a deadline that drops it.
    DroppedChild,
    /// A deadline for each item of an ordered stream.
    Select,
    /// These collect items in the order of their completion, and send that list in pages.
    Gather,
    Budget,
    Rotate,
    /// These differ between the two builds.
    Added,
    Removed,
    Swapped,
    RemovedSleep,
    Patched,
    Renamed,
    AddedFailure,
    /// It fails the saga for the value of an added step.
    AddedVerdict,
    ChangedKey,
    /// These loop over a `HashMap`.
    Sorted,
    MapOfCalls,
    MapOfArguments,
    MapOfChildren,
    MapOfInputs,
    MapOfNames,
    /// It branches on something that is not recorded.
    Unrecorded,
    TokioTimeout,
}

pub(super) const BASIC: &[Leaf] =
    &[Leaf::Step, Leaf::Step, Leaf::Call, Leaf::Sleep, Leaf::Signal, Leaf::Race, Leaf::Child, Leaf::Flaky];

struct Maker<'a> {
    random: Random,
    ids: u64,
    signals: Vec<(u64, String)>,
    leaves: &'a [Leaf],
}

impl Program {
    /// It has `special` once, among any of `leaves`.
    pub(super) fn new(seed: u64, leaves: &[Leaf], special: Leaf, is_cancelled: bool) -> Self {
        let mut maker = Maker { random: Random::new(seed), ids: 0, signals: Vec::new(), leaves };
        let sleep = |maker: &mut Maker<'_>| maker.node(Shape::Leaf(Leaf::Sleep), 0);
        let parts = vec![
            sleep(&mut maker),
            maker.tree(2, 1, Some(special)),
            maker.tree(1, 1, None),
            sleep(&mut maker),
        ];
        let root = maker.node(Shape::Group(Group::Sequence, parts), 0);
        Self { root, cancelled_at: is_cancelled.then(|| 1 + maker.random.below(7)), signals: maker.signals }
    }
}

impl Maker<'_> {
    /// The node is executed `times` times.
    fn node(&mut self, shape: Shape, times: u64) -> Node {
        self.ids += 1;
        if matches!(shape, Shape::Leaf(Leaf::Signal | Leaf::Race)) {
            (0..times).for_each(|_| self.signals.push((self.random.below(8), self.ids.to_string())));
        }
        Node { id: self.ids, seed: self.random.bits(), shape }
    }

    fn tree(&mut self, depth: u32, times: u64, special: Option<Leaf>) -> Node {
        use Group::*;
        if depth == 0 || self.random.one_in(4) {
            let leaf = special.unwrap_or_else(|| self.choose(self.leaves));
            return self.node(Shape::Leaf(leaf), times);
        }
        let group = self.choose(&[Sequence, Sequence, Twice, TryJoin, JoinAll, Unordered, Semaphore, Scope]);
        let (count, times) = match group {
            Twice => (1, 2 * times),
            Scope => (1, times),
            TryJoin => (2, times),
            _ => (2 + self.random.below(2), times),
        };
        let at = self.random.below(count);
        let parts =
            (0..count).map(|nth| self.tree(depth - 1, times, special.filter(|_| nth == at))).collect();
        self.node(Shape::Group(group, parts), 0)
    }

    fn choose<T: Copy>(&mut self, all: &[T]) -> T {
        all[usize::try_from(self.random.below(all.len() as u64)).unwrap()]
    }
}

impl Node {
    /// How many items a leaf with a loop has.
    pub(super) fn items(&self) -> u64 {
        match self.shape {
            Shape::Leaf(Leaf::Budget) => 35 + self.seed % 25,
            Shape::Leaf(Leaf::Rotate) => 3,
            _ => 3 + self.seed % 3,
        }
    }

    /// The labels of the effects that a completed run must have. It may have others, which end with `?`.
    pub(super) fn effects(&self, path: &str) -> Vec<String> {
        use Leaf::*;
        let label = |text: &str| format!("{path}/{}{text}", self.id);
        match &self.shape {
            Shape::Group(Group::Twice, parts) => {
                (0..2).flat_map(|nth| parts[0].effects(&format!("{path}/{nth}"))).collect()
            }
            Shape::Group(_, parts) => parts.iter().flat_map(|part| part.effects(path)).collect(),
            Shape::Leaf(
                Flaky | Sleep | Signal | DroppedChild | Added | Removed | RemovedSleep | AddedFailure
                | AddedVerdict | ChangedKey,
            ) => Vec::new(),
            Shape::Leaf(
                Step | Call | Child | Race | Select | Patched | Renamed | Unrecorded | TokioTimeout,
            ) => vec![label("")],
            Shape::Leaf(Swapped) => vec![label("x"), label("y")],
            Shape::Leaf(Gather | Budget | Rotate) => {
                (0..self.items()).map(|item| label(&format!(".{item} sent"))).collect()
            }
            Shape::Leaf(_) => (0..self.items()).map(|item| label(&format!(".{item}"))).collect(),
        }
    }
}
