//! How a type has read a value. CBOR alone does not say which maps are structs, nor which further fields those would take.

use std::alloc::Layout;
use std::borrow::Cow;

use serde::{Deserialize, Serialize};

/// The parts of a type that one value has used. All elements of a list or map share one part.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Outline {
    /// The first is the whole value. The list is flat, so that it is decoded without recursion.
    nodes: Vec<Node>,
    /// The type has asked for the [form](super::Form).
    pub depends_on_form: bool,
    /// The node that is being read.
    #[serde(skip)]
    current: usize,
}

/// How a part was read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reading {
    /// As a scalar, a list or a map, or not at all.
    #[default]
    Plain,
    /// By the names of its fields.
    Struct,
    /// By position.
    Tuple,
    /// By the name of a variant.
    Enum,
    /// In a way that depends on its contents, as a flattened, tagged or untagged part is.
    Untyped,
}

/// One part of an [`Outline`].
#[derive(Debug, Clone, Copy)]
pub struct Part<'a> {
    outline: &'a Outline,
    node: &'a Node,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Node {
    reading: Reading,
    /// By field, variant or position. Other elements have an empty name.
    children: Vec<(Cow<'static, str>, usize)>,
    #[serde(skip)]
    parent: usize,
    /// What it takes in the memory of its parent, if it was read.
    #[serde(skip)]
    bytes: Option<usize>,
    /// That of a struct.
    #[serde(skip)]
    layout: Option<Layout>,
}

impl Outline {
    /// The whole value. `None` if the outline is malformed.
    #[must_use]
    pub fn whole(&self) -> Option<Part<'_>> {
        Some(Part { outline: self, node: self.nodes.first()? })
    }

    /// Whether a struct is larger than the fields that it has read, so that it has a skipped one.
    ///
    /// serde reports those in no other way. One in a variant or an untyped part does not show, nor does one that fits into padding.
    #[must_use]
    pub fn shows_skipped_field(&self, with_outermost: bool) -> bool {
        let skips = |node: &Node| {
            let layout = node.layout.filter(|_| node.reading != Reading::Untyped)?;
            let read =
                node.children.iter().map(|(_, child)| self.nodes[*child].bytes).sum::<Option<usize>>()?;
            Some(layout.size() > read.next_multiple_of(layout.align()))
        };
        self.nodes.iter().skip(usize::from(!with_outermost)).any(|node| skips(node) == Some(true))
    }

    pub(super) fn new() -> Self {
        Self { nodes: vec![Node::default()], depends_on_form: false, current: 0 }
    }

    pub(super) fn read_as(&mut self, reading: Reading) {
        let node = &mut self.nodes[self.current];
        node.reading =
            if [Reading::Plain, reading].contains(&node.reading) { reading } else { Reading::Untyped };
    }

    /// The current node is a tag or a name, which decides how the rest of its parent is read.
    pub(super) fn untype_parent(&mut self) {
        let parent = self.nodes[self.current].parent;
        self.nodes[parent].reading = Reading::Untyped;
    }

    pub(super) fn read_struct(&mut self, reading: Reading, fields: &[&'static str], layout: Option<Layout>) {
        if self.nodes[self.current].children.is_empty() {
            for field in fields {
                self.add(Cow::Borrowed(field));
            }
        }
        self.read_as(reading);
        self.nodes[self.current].layout = layout;
    }

    /// Finds or adds a child of the current node.
    pub(super) fn child(&mut self, name: &str) -> usize {
        self.nodes[self.current].child(name).unwrap_or_else(|| self.add(name.to_owned().into()))
    }

    pub(super) fn enter(&mut self, step: Step<'_>, bytes: usize) {
        let child = match step {
            Step::Name(name) => self.child(name),
            Step::Position(position) => self.child(&self.nodes[self.current].name_of(position)),
            Step::Key => self.child("key"),
        };
        self.nodes[child].bytes = Some(bytes);
        self.current = child;
    }

    pub(super) fn leave(&mut self) {
        self.current = self.nodes[self.current].parent;
    }

    fn add(&mut self, name: Cow<'static, str>) -> usize {
        let child = self.nodes.len();
        self.nodes.push(Node { parent: self.current, ..Node::default() });
        self.nodes[self.current].children.push((name, child));
        child
    }
}

/// From a part to one of its children.
#[derive(Clone, Copy)]
pub(super) enum Step<'a> {
    Name(&'a str),
    Position(usize),
    /// To the keys of a map.
    Key,
}

impl Part<'_> {
    /// How it was read.
    #[must_use]
    pub fn reading(self) -> Reading {
        self.node.reading
    }

    /// A field of a struct, the contents of a variant, or any value of a map.
    #[must_use]
    pub fn entry(self, name: &str) -> Option<Self> {
        self.child(if self.reading() == Reading::Plain { "" } else { name })
    }

    /// An element of a tuple or list.
    #[must_use]
    pub fn element(self, position: usize) -> Option<Self> {
        self.child(&self.node.name_of(position))
    }

    fn child(self, name: &str) -> Option<Self> {
        Some(Self { node: self.outline.nodes.get(self.node.child(name)?)?, ..self })
    }
}

impl Node {
    fn child(&self, name: &str) -> Option<usize> {
        self.children.iter().find(|(known, _)| known == name).map(|(_, child)| *child)
    }

    fn name_of(&self, position: usize) -> String {
        if self.reading == Reading::Tuple { position.to_string() } else { String::new() }
    }
}
