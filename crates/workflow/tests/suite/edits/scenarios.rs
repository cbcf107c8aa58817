//! The edits that are deployed, and which of them the guide allows.

use super::homes::{Home, ShelfType};
use super::releases::{Code, Release};
use super::types::Type;

/// The first release fills the store, and the others are deployed in turn. The edit is the last deploy.
#[derive(Debug, Clone)]
pub(super) struct Scenario {
    pub(super) edit: &'static str,
    pub(super) releases: Vec<Release>,
    pub(super) types: [Type; 3],
    pub(super) shelves: [ShelfType; 3],
    pub(super) homes: Vec<Home>,
    pub(super) promise: Promise,
    pub(super) operator: Operator,
    /// A text in the JSON of one type, and what it means in another.
    pub(super) synonym: Option<(&'static str, &'static str)>,
}

/// What the guide says about an edit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Promise {
    /// It is allowed, and the new build sees all the data.
    Keeps,
    /// It is allowed, and the new build sees the data that it has not removed.
    Removes,
    /// It may be refused. If it passes, the new build sees all the data.
    Nothing,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Operator {
    Deploys,
    /// The first release stores nothing.
    DeploysAtOnce,
    MigratesBeforeTheEdit,
    /// This shows that the checker finds what a refusal prevents.
    AcceptsEverything,
}

impl Scenario {
    /// An edit of the first table.
    pub(super) fn of_pair(edit: &'static str, written: Type, read: Type) -> Self {
        let promise = match edit {
            "widen an integer" | "`f32` to `f64`" | "reorder fields" | "add an `Option`"
            | "reorder variants" | "add a variant" => Promise::Keeps,
            "remove a required field" | "remove an `Option`" => Promise::Removes,
            _ => Promise::Nothing,
        };
        Self { promise, ..of_types(edit, &[written, read]) }
    }

    /// The guide lets no key change its float.
    pub(super) fn promise_in(&self, home: Home) -> Promise {
        if home == Home::Key && matches!(self.types[0], Type::F32) { Promise::Nothing } else { self.promise }
    }

    pub(super) fn by(self, operator: Operator) -> Self {
        Self { operator, ..self }
    }

    pub(super) fn only_in(self, homes: &[Home]) -> Self {
        Self { homes: homes.to_vec(), ..self }
    }

    fn keeps(self) -> Self {
        Self { promise: Promise::Keeps, ..self }
    }

    fn removes(self) -> Self {
        Self { promise: Promise::Removes, ..self }
    }

    fn reading(self, text: &'static str, meaning: &'static str) -> Self {
        Self { synonym: Some((text, meaning)), ..self }
    }

    fn retiring(mut self, names: &'static [&'static str]) -> Self {
        self.releases.last_mut().unwrap().retired = names;
        self
    }

    fn rolled_back(mut self) -> Self {
        self.releases.push(self.releases[0]);
        self
    }
}

/// The edits of the second table.
pub(super) fn further() -> Vec<Scenario> {
    [of_fields(), of_hidden_parts(), of_collections(), of_versions(), of_names()].concat()
}

fn of_fields() -> Vec<Scenario> {
    use Type::*;
    let aliased = |edit, types| of_types(edit, types).reading("gift", "tip");
    let migrates = Operator::MigratesBeforeTheEdit;
    let servers = &[Home::State, Home::MapRow];
    vec![
        of_types("add a field with a default", &[Move, WithDefault])
            .reading(r#""fee":0"#, r#""fee":null"#)
            .keeps(),
        of_types("make a value an `Option`", &[U32, MaybeU32]).only_in(VALUES).keeps(),
        of_types("make an `Option` required", &[MaybeU32, U32]).only_in(VALUES),
        of_types("change a number to a text", &[U32, Text]),
        of_types("remove a field with `deny_unknown_fields`", &[ClosedWithTip, ClosedMove]),
        aliased("rename a field, with an alias", &[WithTip, AliasedGift]).keeps(),
        of_types("rename a variant, with an alias", &[State, AliasedSettled])
            .reading("Settled", "Paid")
            .keeps(),
        aliased("remove an alias", &[WithTip, AliasedGift, WithGift]),
        aliased("remove an alias after `migrate`", &[WithTip, AliasedGift, WithGift])
            .only_in(servers)
            .by(migrates)
            .keeps(),
        aliased("roll an alias back after `migrate`", &[WithTip, AliasedGift])
            .rolled_back()
            .only_in(servers)
            .by(migrates),
        of_types("replace a field in two deploys", &[WithTip, Move, WithGift]).removes(),
        of_types("replace a retired field", &[WithTip, WithGift]).retiring(&["records.tip"]).removes(),
        of_types("add a required field to a kind or register without keys", &[Move, WithFee])
            .by(Operator::DeploysAtOnce)
            .keeps(),
    ]
}

fn of_hidden_parts() -> Vec<Scenario> {
    use Type::*;
    vec![
        of_types("rename an `Option` in a tagged enum", &[TaggedWithTip, TaggedWithGift]),
        of_types("remove a retired field in a tagged enum", &[TaggedWithTip, Tagged])
            .retiring(&["records.tip"])
            .removes(),
        of_types("add a required field in a tagged enum", &[Tagged, TaggedWithFee]),
        of_types("rename an `Option` in a flattened struct", &[FlatWithTip, FlatWithGift]),
        of_types("add a required field in a flattened struct", &[FlatMove, FlatWithFee]),
        of_types("add an `Option` in a flattened struct", &[FlatMove, FlatWithTip]).keeps(),
    ]
}

fn of_collections() -> Vec<Scenario> {
    use ShelfType::*;
    let added = |from, to| of_shelves("add a `Log` or `Map`", from, to).reading("[]", "null").keeps();
    let aliased =
        |from, to| of_shelves("rename it, with an alias", from, to).reading("journal", "history").keeps();
    vec![
        added(Bare, History),
        added(Bare, HistoryMap),
        of_shelves("remove it", History, Bare).reading("[]", "null").removes(),
        of_shelves("remove it", HistoryMap, Bare).reading("[]", "null").removes(),
        of_shelves("rename it", History, Journal),
        of_shelves("rename it", HistoryMap, JournalMap),
        aliased(History, AliasedJournal),
        aliased(HistoryMap, AliasedJournalMap),
        of_shelves("change a `Log` to a `Map`", History, HistoryMap),
        of_shelves("change a `Vec` to a `Log`", HistoryVec, History),
    ]
}

fn of_versions() -> Vec<Scenario> {
    use Code::*;
    let migrates = Operator::MigratesBeforeTheEdit;
    vec![
        of_codes("a new version with its `upgrade`", &[First, Upgrading]).keeps(),
        of_codes("a new version without it", &[First, WithoutUpgrade]),
        of_codes("an `Old` that lacks a stored field", &[First, UpgradingInPart]),
        of_codes("remove an `upgrade`", &[First, Upgrading, WithoutUpgrade]),
        of_codes("remove an `upgrade` after `migrate`", &[First, Upgrading, WithoutUpgrade])
            .by(migrates)
            .keeps(),
        of_codes("roll a version back after `migrate`", &[First, Upgrading, First]).by(migrates),
    ]
}

fn of_names() -> Vec<Scenario> {
    let (old, new) = (Some(NAME), Some("entries"));
    vec![
        named("add a kind, register or workflow", None, old).by(Operator::DeploysAtOnce).keeps(),
        named("remove one", old, None).removes(),
        named("rename one", old, new),
        named("rename one without keys", old, new).by(Operator::DeploysAtOnce).keeps(),
        named("replace a retired one", old, new).retiring(&[NAME]).removes(),
    ]
}

fn of_codes(edit: &'static str, codes: &[Code]) -> Scenario {
    Scenario {
        edit,
        releases: codes.iter().map(|&code| Release { code, name: Some(NAME), retired: &[] }).collect(),
        types: [Type::WithTip; 3],
        shelves: [ShelfType::Bare; 3],
        homes: vec![Home::State],
        promise: Promise::Nothing,
        operator: Operator::Deploys,
        synonym: None,
    }
}

fn of_types(edit: &'static str, types: &[Type]) -> Scenario {
    let mut homes = VALUES.to_vec();
    if types[0].can_be_key() {
        homes.push(Home::Key);
    }
    let codes = &[Code::First, Code::Second, Code::Third][..types.len()];
    Scenario { types: [types[0], types[1], types[types.len() - 1]], homes, ..of_codes(edit, codes) }
}

fn of_shelves(edit: &'static str, from: ShelfType, to: ShelfType) -> Scenario {
    let scenario = of_codes(edit, &[Code::First, Code::Second]).only_in(&[Home::Collection]);
    Scenario { shelves: [from, to, to], ..scenario }
}

fn named(edit: &'static str, from: Option<&'static str>, to: Option<&'static str>) -> Scenario {
    let releases = [from, to].map(|name| Release { code: Code::First, name, retired: &[] }).into();
    Scenario { releases, ..of_codes(edit, &[]).only_in(&[Home::State, Home::Register, Home::Run]) }
}

const NAME: &str = "records";
const VALUES: &[Home] = &[Home::State, Home::MapRow, Home::Register];
