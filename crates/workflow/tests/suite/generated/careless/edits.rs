//! Draws a program, and edits it for each later build.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use sim::Random;

pub(super) struct Program {
    pub(super) mistake: Mistake,
    /// Its code in each build.
    pub(super) editions: Vec<Vec<Part>>,
    /// It is a saga whose last step fails.
    pub(super) fails: bool,
    /// The labels of the effects that the first deploy has moved behind others without a patch.
    pub(super) postponed: BTreeSet<String>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Mistake {
    /// Both deploys edit it as the guide says.
    None,
    /// The first deploy has this edit without a patch.
    Edit(Edit),
    /// The second deploy takes back an edit of the first.
    Rollback,
    TwoEdits,
    /// Its steps have no input, and each execution has another order of the items.
    Loop,
    /// The same with `wf.map`.
    Map,
    /// It awaits a durable call without `wf.call`.
    BareCall,
    RepeatedStart,
    RepeatedSignal,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Edit {
    Rename,
    Add,
    Remove,
    Reorder,
    Scope,
}

#[derive(Clone)]
pub(super) struct Part {
    /// The labels of its effects follow from it. No edit changes it.
    pub(super) id: u64,
    pub(super) name: String,
    /// Of its sleep, or of each of its requests.
    pub(super) time_ms: u64,
    pub(super) shape: Shape,
    pub(super) declared: Option<Declared>,
}

#[derive(Clone)]
pub(super) enum Shape {
    Step(Identity),
    Call,
    BareCall,
    Sleep,
    /// A step and a sleep for each item.
    Loop(Identity, Order),
    Map(Order),
    /// It receives a signal for each item, and credits the event that this names.
    Payments,
    Join(Vec<Vec<Part>>),
    Scope(Vec<Part>),
    Patch {
        old: Vec<Part>,
        new: Vec<Part>,
    },
}

/// What tells the uses of a step's name apart.
#[derive(Debug, Clone, Copy)]
pub(super) enum Identity {
    Nothing,
    Input,
    /// Their order, as `repeated` declares.
    Repeated,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Order {
    Sorted,
    Changing,
}

/// How a step or call covers its own edit.
#[derive(Debug, Clone)]
pub(super) enum Declared {
    Added,
    RenamedFrom(String),
}

struct Author {
    random: Random,
    ids: u64,
    /// The guide asks for a patch if a second operation is added at the place of the first.
    has_declared_added: bool,
    /// As in [`Program`], for all edits so far.
    postponed: BTreeSet<String>,
}

impl Edit {
    pub(super) const ALL: [Self; 5] = [Self::Rename, Self::Add, Self::Remove, Self::Reorder, Self::Scope];
}

impl Mistake {
    pub(super) fn is_edit(self) -> bool {
        matches!(self, Self::Edit(_) | Self::Rollback | Self::TwoEdits)
    }
}

impl Program {
    pub(super) fn new(mistake: Mistake, random: Random) -> Self {
        let mut author = Author { random, ids: 0, has_declared_added: false, postponed: BTreeSet::new() };
        let mut first = author.parts(4, 2);
        let special = match mistake {
            Mistake::Loop => Some(Shape::Loop(Identity::Nothing, Order::Changing)),
            Mistake::Map => Some(Shape::Map(Order::Changing)),
            Mistake::BareCall => Some(Shape::BareCall),
            Mistake::RepeatedSignal => Some(Shape::Payments),
            _ => None,
        };
        if let Some(shape) = special {
            let part = author.part_of(shape);
            let parts = author.list_in(&mut first);
            parts.insert(author.random.index(2), part);
        }
        let [one, other] = [(); 2].map(|()| *author.random.pick(&Edit::ALL).unwrap());
        let second = match mistake {
            Mistake::None => author.edited(&first, one, true),
            Mistake::Edit(edit) => author.edited(&first, edit, false),
            Mistake::Rollback | Mistake::TwoEdits => author.edited(&first, one, false),
            _ => first.clone(),
        };
        let postponed = author.postponed.clone();
        let third = match mistake {
            Mistake::None => author.edited(&second, other, true),
            Mistake::TwoEdits => author.edited(&second, other, false),
            Mistake::Rollback => first.clone(),
            _ => second.clone(),
        };
        Self { mistake, editions: vec![first, second, third], fails: author.random.one_in(4), postponed }
    }

    /// The labels of the effects whose operation in the edition `old` is not one of the edition `new`.
    pub(super) fn left_out(&self, old: usize, new: usize) -> BTreeSet<String> {
        let [old, new] = [old, new].map(|edition| operations(&self.editions[edition], ""));
        old.into_iter().filter(|(label, name)| new.get(label) != Some(name)).map(|(label, _)| label).collect()
    }
}

impl Part {
    pub(super) fn label(&self, item: u64) -> String {
        format!("/{}.{item}", self.id)
    }
}

/// By the label of each effect, the name of its operation.
fn operations(parts: &[Part], scope: &str) -> BTreeMap<String, String> {
    let mut names = BTreeMap::new();
    for part in parts {
        let name = format!("{scope}/{}", part.name);
        match &part.shape {
            Shape::Join(branches) => names.extend(branches.iter().flat_map(|parts| operations(parts, scope))),
            Shape::Scope(parts) => names.extend(operations(parts, &name)),
            _ => names.extend((0..ITEMS).map(|item| (part.label(item), name.clone()))),
        }
    }
    names
}

impl Author {
    /// At least `count`, nested at most `depth` deep.
    fn parts(&mut self, count: u64, depth: u32) -> Vec<Part> {
        (0..count + self.random.below(2)).map(|_| self.part(depth)).collect()
    }

    fn part(&mut self, depth: u32) -> Part {
        let shape = match self.random.below(if depth == 0 { 9 } else { 15 }) {
            0..6 => return self.effect(),
            6..9 => Shape::Sleep,
            9 => Shape::Loop(Identity::Input, Order::Sorted),
            10 => Shape::Loop(Identity::Repeated, Order::Sorted),
            11 => Shape::Map(Order::Sorted),
            12 => Shape::Scope(self.parts(2, depth - 1)),
            _ => Shape::Join(vec![self.parts(2, depth - 1), self.parts(2, 0)]),
        };
        self.part_of(shape)
    }

    fn effect(&mut self) -> Part {
        let shape = match self.random.below(4) {
            0 => Shape::Call,
            1 => Shape::Step(Identity::Input),
            _ => Shape::Step(Identity::Nothing),
        };
        self.part_of(shape)
    }

    /// A long step is often in flight at a deploy.
    fn part_of(&mut self, shape: Shape) -> Part {
        self.ids += 1;
        let time_ms = match shape {
            Shape::Sleep => 300 + self.random.below(2_000),
            _ => *self.random.pick(&[0, 100, 400, 1_200]).unwrap(),
        };
        Part { id: self.ids, name: self.ids.to_string(), time_ms, shape, declared: None }
    }

    /// This list, or one inside it. No list is empty, because each begins with two parts and loses at most one before it is drawn.
    fn list_in<'a>(&mut self, parts: &'a mut Vec<Part>) -> &'a mut Vec<Part> {
        let at = self.random.index(parts.len());
        if !matches!(parts[at].shape, Shape::Join(_) | Shape::Scope(_)) {
            return parts;
        }
        match &mut parts[at].shape {
            Shape::Join(branches) => {
                let branch = self.random.index(branches.len());
                self.list_in(&mut branches[branch])
            }
            Shape::Scope(inner) => self.list_in(inner),
            _ => unreachable!(),
        }
    }

    fn edited(&mut self, edition: &[Part], edit: Edit, is_careful: bool) -> Vec<Part> {
        let mut edition = edition.to_vec();
        let parts = self.list_in(&mut edition);
        // An early part has more often run before the deploy.
        let at = self.random.index(parts.len()).min(self.random.index(parts.len()));
        let count = match edit {
            Edit::Add => 0,
            Edit::Reorder => 2,
            Edit::Rename | Edit::Remove | Edit::Scope => 1,
        };
        let range = at..parts.len().min(at + count);
        let old = parts[range.clone()].to_vec();
        let mut new = match edit {
            Edit::Rename => vec![Part { name: format!("{} new", old[0].name), ..old[0].clone() }],
            Edit::Add => vec![self.effect()],
            Edit::Remove => Vec::new(),
            Edit::Reorder => old.iter().rev().cloned().collect(),
            Edit::Scope => vec![self.part_of(Shape::Scope(old.clone()))],
        };
        if let (Edit::Reorder, [earlier, _], false) = (edit, &old[..], is_careful) {
            self.postponed.extend(operations(std::slice::from_ref(earlier), "").into_keys());
        }
        if is_careful {
            match (edit, &old[..]) {
                (Edit::Add, _) if self.random.one_in(2) && !self.has_declared_added => {
                    self.has_declared_added = true;
                    new[0].declared = Some(Declared::Added);
                }
                (Edit::Rename, [Part { shape: Shape::Step(_) | Shape::Call, declared: None, name, .. }]) => {
                    new[0].declared = Some(Declared::RenamedFrom(name.clone()));
                }
                _ => new = vec![self.part_of(Shape::Patch { old, new })],
            }
        }
        parts.splice(range, new);
        edition
    }
}

impl fmt::Display for Program {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (edition, parts) in self.editions.iter().enumerate() {
            writeln!(formatter, "  {edition}: {parts:?}{}", if self.fails { ", and it fails" } else { "" })?;
        }
        Ok(())
    }
}

impl fmt::Debug for Part {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "`{}` ", self.name)?;
        if let Some(declared) = &self.declared {
            write!(formatter, "{declared:?} ")?;
        }
        match &self.shape {
            Shape::Step(identity) => write!(formatter, "step({identity:?})"),
            Shape::Call => formatter.write_str("call"),
            Shape::BareCall => formatter.write_str("bare call"),
            Shape::Sleep => formatter.write_str("sleep"),
            Shape::Loop(identity, order) => write!(formatter, "loop({identity:?}, {order:?})"),
            Shape::Map(order) => write!(formatter, "map({order:?})"),
            Shape::Payments => formatter.write_str("payments"),
            Shape::Join(branches) => write!(formatter, "join{branches:?}"),
            Shape::Scope(parts) => write!(formatter, "scope{parts:?}"),
            Shape::Patch { old, new } => write!(formatter, "patch{old:?} to {new:?}"),
        }
    }
}

pub(super) const EDITIONS: usize = 3;
/// Of each loop and map.
pub(super) const ITEMS: u64 = 3;
