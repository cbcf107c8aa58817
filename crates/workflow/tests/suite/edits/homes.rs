//! Where a deploy's edited type is stored. It is in one home at a time, so that one refusal hides no other.

use std::cell::Cell;
use std::collections::BTreeMap;

use durable::{Log, Map};
use genserver::Wire;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Value, json};
use sim::Random;

use super::types::{Carrier, Case};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Home {
    State,
    /// In a scenario it stands for both sorts of rows, of which the seed draws one.
    MapRow,
    LogRow,
    Key,
    Register,
    /// The edit is that of a [`Shelf`].
    Collection,
    /// The result of a workflow. Only its name is edited.
    Run,
}

/// What lies between the home and the edited type.
#[derive(Debug, Clone, Copy)]
pub(super) enum Nesting {
    Direct,
    Struct,
    List,
    Option,
    Variant,
    MapOfTuples,
}

/// Those of one simulation.
#[derive(Debug, Clone, Copy)]
pub(super) struct Layout {
    pub(super) home: Home,
    pub(super) nesting: Nesting,
    /// Of each build.
    pub(super) shelves: [ShelfType; 3],
}

thread_local! {
    /// It is set once for a thread, like the [`Case`].
    pub(super) static LAYOUT: Cell<Option<Layout>> = const { Cell::new(None) };
}

pub(super) fn layout() -> Layout {
    LAYOUT.get().unwrap()
}

impl Nesting {
    pub(super) fn draw(home: Home, random: &mut Random) -> Self {
        let all = [Self::Direct, Self::Struct, Self::List, Self::Option, Self::Variant, Self::MapOfTuples];
        match home {
            Home::Key | Home::Collection | Home::Run => Self::Direct,
            _ => *random.pick(&all).unwrap(),
        }
    }

    pub(super) fn wrap(self, value: &Value) -> Value {
        match self {
            Self::Direct => value.clone(),
            Self::Struct | Self::Option => json!({ "inner": value }),
            Self::List => json!([value, value]),
            Self::Variant => json!({ "Full": value }),
            Self::MapOfTuples => json!({ "first": [1, value] }),
        }
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Wrapper<T> {
    inner: T,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Choice<T> {
    Empty,
    Full(T),
}

/// The nested type of a build if `HOME` is the simulation's home, and a byte otherwise.
#[derive(Clone, Serialize)]
#[serde(transparent)]
pub(super) struct Slot<const BUILD: usize, const HOME: u8>(Nested<Carrier<BUILD>>);

#[derive(Clone, Serialize)]
#[serde(untagged)]
enum Nested<T> {
    Unused(u8),
    Direct(T),
    Struct(Wrapper<T>),
    List(Vec<T>),
    Option(Option<Wrapper<T>>),
    Variant(Choice<T>),
    MapOfTuples(BTreeMap<String, (u8, T)>),
}

impl<'de, T: Deserialize<'de>> Nested<T> {
    fn read<D: Deserializer<'de>>(home: u8, reader: D) -> Result<Self, D::Error> {
        Ok(match layout().nesting {
            _ if home != layout().home as u8 => Self::Unused(Deserialize::deserialize(reader)?),
            Nesting::Direct => Self::Direct(Deserialize::deserialize(reader)?),
            Nesting::Struct => Self::Struct(Deserialize::deserialize(reader)?),
            Nesting::List => Self::List(Deserialize::deserialize(reader)?),
            Nesting::Option => Self::Option(Deserialize::deserialize(reader)?),
            Nesting::Variant => Self::Variant(Deserialize::deserialize(reader)?),
            Nesting::MapOfTuples => Self::MapOfTuples(Deserialize::deserialize(reader)?),
        })
    }
}

impl<const BUILD: usize, const HOME: u8> Slot<BUILD, HOME> {
    pub(super) fn of(json: &Value) -> Self {
        Self::deserialize(json).unwrap()
    }
}

impl<const BUILD: usize, const HOME: u8> Default for Slot<BUILD, HOME> {
    fn default() -> Self {
        if HOME != layout().home as u8 {
            return Self(Nested::Unused(0));
        }
        Self::of(&layout().nesting.wrap(&Case::chosen(BUILD).samples(&mut Random::new(0))[0]))
    }
}

impl<'de, const BUILD: usize, const HOME: u8> Deserialize<'de> for Slot<BUILD, HOME> {
    fn deserialize<D: Deserializer<'de>>(reader: D) -> Result<Self, D::Error> {
        Nested::read(HOME, reader).map(Self)
    }
}

impl<const BUILD: usize, const HOME: u8> Wire for Slot<BUILD, HOME> {
    const TAG: &'static str = "value";
}

/// A collection of numbers.
trait Numbers {
    async fn add(&mut self, number: u32);
    async fn all(&self) -> Vec<u32>;
}

impl Numbers for Log<u32> {
    async fn add(&mut self, number: u32) {
        self.push(number);
    }

    async fn all(&self) -> Vec<u32> {
        self.range(..).take(9).await.into_iter().map(|(_, number)| number).collect()
    }
}

impl Numbers for Map<u64, u32> {
    async fn add(&mut self, number: u32) {
        self.insert(self.len(), number).await;
    }

    async fn all(&self) -> Vec<u32> {
        self.range(..).take(9).await.into_iter().map(|(_, number)| number).collect()
    }
}

impl Numbers for Vec<u32> {
    async fn add(&mut self, number: u32) {
        self.push(number);
    }

    async fn all(&self) -> Vec<u32> {
        self.clone()
    }
}

macro_rules! shelves {
    ($($name:ident { $($(#[$how:meta])? $field:ident: $type:ty)? })*) => {
        #[derive(Debug, Clone, Copy)]
        pub(super) enum ShelfType {
            $($name),*
        }

        $(
            #[derive(Default, Serialize, Deserialize)]
            struct $name {
                label: u8,
                $($(#[$how])? $field: $type,)?
            }
        )*

        #[derive(Serialize)]
        #[serde(untagged)]
        enum Contents {
            $($name($name)),*
        }

        impl ShelfType {
            /// What [`Shelf::json`] returns once it has these numbers.
            pub(super) fn sample(self, numbers: &[u32]) -> Value {
                match self {
                    $(Self::$name => json!({ $(stringify!($field): numbers)? })),*
                }
            }

            fn empty(self) -> Contents {
                match self {
                    $(Self::$name => Contents::$name($name::default())),*
                }
            }

            fn read<'de, D: Deserializer<'de>>(self, reader: D) -> Result<Contents, D::Error> {
                Ok(match self {
                    $(Self::$name => Contents::$name(Deserialize::deserialize(reader)?)),*
                })
            }
        }

        impl Contents {
            async fn fill(&mut self, sample: &Value) {
                match self {
                    $(Self::$name($name { $($field,)? .. }) => {$(
                        for number in Vec::<u32>::deserialize(&sample[stringify!($field)]).unwrap() {
                            $field.add(number).await;
                        }
                    )?})*
                }
            }

            async fn json(&self) -> Value {
                match self {
                    $(Self::$name($name { $($field,)? .. }) => json!({ $(stringify!($field): $field.all().await)? })),*
                }
            }
        }
    };
}

shelves! {
    Bare {}
    History { history: Log<u32> }
    Journal { journal: Log<u32> }
    AliasedJournal { #[serde(alias = "history")] journal: Log<u32> }
    HistoryMap { history: Map<u64, u32> }
    JournalMap { journal: Map<u64, u32> }
    AliasedJournalMap { #[serde(alias = "history")] journal: Map<u64, u32> }
    HistoryVec { history: Vec<u32> }
}

/// A struct with the collection of a build.
#[derive(Serialize)]
#[serde(transparent)]
pub(super) struct Shelf<const BUILD: usize>(Contents);

impl<const BUILD: usize> Shelf<BUILD> {
    pub(super) async fn fill(&mut self, sample: &Value) {
        self.0.fill(sample).await;
    }

    pub(super) async fn json(&self) -> Value {
        self.0.json().await
    }
}

impl<const BUILD: usize> Default for Shelf<BUILD> {
    fn default() -> Self {
        Self(layout().shelves[BUILD].empty())
    }
}

impl<'de, const BUILD: usize> Deserialize<'de> for Shelf<BUILD> {
    fn deserialize<D: Deserializer<'de>>(reader: D) -> Result<Self, D::Error> {
        layout().shelves[BUILD].read(reader).map(Self)
    }
}
