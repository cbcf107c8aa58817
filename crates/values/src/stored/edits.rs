//! Compares the type that has stored a value with the type that is to read it. It sees only what their [`Structure`]s show.

use std::fmt;

use crate::signature::{Member, Structure, TimeKind};

/// A difference that may keep a stored value from arriving.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Edit {
    /// The fields and variants that lead to it, as the stored type names them.
    pub path: Vec<String>,
    /// Whether that path enters a collection.
    pub within: Within,
    /// What differs there.
    pub change: Change,
}

/// The stored value that has an [`Edit`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Within {
    /// A state, or the value of a register.
    #[default]
    Value,
    /// A row of a collection.
    Row,
    /// The key of such a row.
    Key,
}

/// What an [`Edit`] is. Each names a field or a variant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// A field is gone, and another is new beside it or has its name elsewhere. The new one would be read as empty.
    Renamed {
        /// The stored field.
        gone: String,
        /// The path of the reader's field.
        new: String,
    },
    /// A field is gone, and the reader rejects unknown ones.
    Dropped(String),
    /// A new field has no default.
    Required(String),
    /// A field has lost its default, which older values may need.
    NoDefault(String),
    /// A variant is gone.
    NoVariant(String),
    /// A field or variant has lost one of its names. serde does not say which of them it has written.
    NoAlias {
        /// The lost name.
        name: String,
        /// It has gained another, or it is in the key of a map, which keeps its stored name. No migration helps then.
        is_needed: bool,
    },
    /// Some values would not fit.
    Retyped {
        /// The stored type.
        from: String,
        /// The reader's type.
        to: String,
    },
}

/// How a value is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reading {
    /// Unknown fields are kept.
    Plain,
    /// For a conversion, which would lose them.
    Whole,
    /// As the key of a map, whose bytes must stay.
    Key,
}

/// The edits between the types of a state or of a register's value.
#[must_use]
pub fn between(stored: &Structure, reader: &Structure, reading: Reading) -> Vec<Edit> {
    let edits = Walk::all(stored, reader, reading);
    let has_grown = |first| Walk::all(stored, first, reading).is_empty();
    if !edits.is_empty() && first_of_grown(stored, reader).is_some_and(has_grown) {
        Vec::new()
    } else {
        edits
    }
}

/// The part of `reader` that gets the whole stored value, if a newtype has become a struct.
fn first_of_grown<'a>(stored: &Structure, reader: &'a Structure) -> Option<&'a Structure> {
    match (stored.opened(), reader.opened()) {
        (Structure::Struct(old), Structure::Struct(new))
            if old.iter().any(|field| find(new, field).is_some()) =>
        {
            None
        }
        (_, Structure::Struct(fields)) => {
            let (first, others) = fields.split_first()?;
            // A field that takes any value would take a struct whose only field it renames.
            let is_rename = matches!(stored.opened(), Structure::Struct(_)) && takes_anything(&first.of);
            (!is_rename && !others.iter().any(|field| field.is_required)).then_some(&first.of)
        }
        _ => {
            if let Structure::Tuple(elements) = reader {
                elements.first()
            } else {
                None
            }
        }
    }
}

fn takes_anything(of: &Structure) -> bool {
    match of {
        Structure::Option(of) => takes_anything(of),
        of => *of == Structure::Any,
    }
}

#[derive(Default)]
struct Walk {
    path: Vec<String>,
    within: Within,
    edits: Vec<Edit>,
    gone: Vec<Field>,
    new: Vec<Field>,
}

/// A field that only one of the types has.
#[derive(PartialEq)]
struct Field {
    /// That of its struct.
    path: Vec<String>,
    within: Within,
    name: String,
    of: Structure,
}

impl Walk {
    fn all(stored: &Structure, reader: &Structure, reading: Reading) -> Vec<Edit> {
        let mut walk = Self::default();
        walk.compare(stored, reader, reading);
        let mut taken = Vec::new();
        for gone in &walk.gone {
            let is_beside = |new: &&Field| new.path == gone.path;
            let candidates = walk.new.iter().filter(|new| is_beside(new) || new.name == gone.name);
            let rank = |new: &&Field| (!is_beside(new), new.of != gone.of, taken.contains(new));
            if let Some(new) = candidates.min_by_key(rank) {
                taken.push(new);
                let new = [&new.path[..], std::slice::from_ref(&new.name)].concat().join(".");
                let change = Change::Renamed { gone: gone.name.clone(), new };
                walk.edits.push(Edit { path: gone.path.clone(), within: gone.within, change });
            }
        }
        walk.edits
    }

    fn field(&self, name: String, of: &Structure) -> Field {
        Field { path: self.path.clone(), within: self.within, name, of: of.clone() }
    }

    fn compare_within(&mut self, within: Within, stored: &Structure, reader: &Structure) {
        self.within = within;
        self.compare(stored, reader, if within == Within::Key { Reading::Key } else { Reading::Plain });
        self.within = Within::Value;
    }

    fn note(&mut self, change: Change) {
        self.edits.push(Edit { path: self.path.clone(), within: self.within, change });
    }

    fn compare(&mut self, stored: &Structure, reader: &Structure, reading: Reading) {
        use Structure::{Any, Enum, Ignored, List, Log, Map, Rows, Set, Struct, Tuple, Unit};
        let is_closed = matches!(reader, Structure::Closed(_));
        match (stored.opened(), reader.opened()) {
            (Any | Ignored, _) | (_, Any | Ignored) | (Unit, Structure::Option(_)) => {}
            (Struct(old), Struct(new)) => self.fields(old, new, reading, is_closed),
            (Enum(old), Enum(new)) => {
                for variant in old {
                    match find(new, variant) {
                        Some(same) => self.member(variant, same, reading),
                        None => self.note(Change::NoVariant(name(variant))),
                    }
                }
            }
            // A set does not become a list either: a rollback would drop the duplicates of that list.
            (Structure::Option(old), Structure::Option(new))
            | (List(old), List(new))
            | (Set(old), Set(new)) => {
                self.compare(old, new, reading);
            }
            (Log(old), Log(new)) => self.compare_within(Within::Row, old, new),
            (Map(old_key, old), Map(new_key, new)) => {
                self.compare(old_key, new_key, reading);
                self.compare(old, new, reading);
            }
            (Rows(old_key, old), Rows(new_key, new)) => {
                self.compare_within(Within::Key, old_key, new_key);
                self.compare_within(Within::Row, old, new);
            }
            (Tuple(old), Tuple(new))
                if old.len() == new.len()
                    || (old.len() < new.len() && !is_closed && reading != Reading::Key) =>
            {
                old.iter().zip(new).for_each(|(old, new)| self.compare(old, new, reading));
            }
            (Tuple(old), List(new)) => old.iter().for_each(|old| self.compare(old, new, reading)),
            (_, Structure::Option(new)) => self.compare(stored, new, reading),
            (old, new) if fits(old, new, reading) => {}
            (old, new) => {
                self.note(Change::Retyped { from: Shown(old).to_string(), to: Shown(new).to_string() });
            }
        }
    }

    fn fields(&mut self, old: &[Member], new: &[Member], reading: Reading, is_closed: bool) {
        for field in old.iter().filter(|field| field.of != Structure::Ignored) {
            match find(new, field) {
                Some(same) => {
                    if same.is_required && !field.is_required {
                        self.note(Change::NoDefault(name(field)));
                    }
                    self.member(field, same, reading);
                }
                None if is_closed || reading != Reading::Plain => self.note(Change::Dropped(name(field))),
                None => {
                    for name in &field.names {
                        self.gone.push(self.field(name.clone(), &field.of));
                    }
                }
            }
        }
        for field in new.iter().filter(|field| find(old, field).is_none() && field.of != Structure::Ignored) {
            self.new.push(self.field(name(field), &field.of));
            if field.is_required {
                self.note(Change::Required(name(field)));
            }
        }
    }

    fn member(&mut self, old: &Member, new: &Member, reading: Reading) {
        let is_needed = reading == Reading::Key || new.names.iter().any(|name| !old.names.contains(name));
        for name in old.names.iter().filter(|name| !new.names.contains(name)) {
            self.note(Change::NoAlias { name: name.clone(), is_needed });
        }
        self.path.push(name(old));
        self.compare(&old.of, &new.of, reading);
        self.path.pop();
    }
}

fn find<'a>(members: &'a [Member], like: &Member) -> Option<&'a Member> {
    members.iter().find(|member| is_same(member, like))
}

fn is_same(member: &Member, other: &Member) -> bool {
    member.names.iter().any(|name| other.names.contains(name))
}

fn name(member: &Member) -> String {
    member.names.first().cloned().unwrap_or_default()
}

/// Whether each value of one scalar is read as the same value of the other.
fn fits(stored: &Structure, reader: &Structure, reading: Reading) -> bool {
    use Structure::{Decimal, F32, F64, Integer, Text, Time};
    let is_exact = |min: &i128, max: &u128, digits: u32| min.unsigned_abs().max(*max) <= 1 << digits;
    match (stored, reader) {
        (Integer { min, max }, Integer { min: lowest, max: highest }) => lowest <= min && max <= highest,
        _ if reading == Reading::Key => stored == reader,
        (Integer { min, max }, F32) => is_exact(min, max, f32::MANTISSA_DIGITS),
        (Integer { min, max }, F64) => is_exact(min, max, f64::MANTISSA_DIGITS),
        (Time(TimeKind::SystemTime), _) => stored == reader,
        (Structure::List(byte), Structure::Bytes) => **byte == Integer { min: 0, max: 255 },
        (F32, F64)
        | (Decimal | Time(_), Text)
        | (Time(TimeKind::Local | TimeKind::Instant), Time(TimeKind::LocalOrInstant)) => true,
        _ => stored == reader,
    }
}

/// The outermost level of a type, for people.
struct Shown<'a>(&'a Structure);

impl fmt::Display for Shown<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self.0 {
            Structure::Integer { min: i128::MIN, max: u128::MAX } => "an integer",
            Structure::Integer { min, max } => {
                let (letter, sign) = if *min < 0 { ('i', 1) } else { ('u', 0) };
                return write!(formatter, "`{letter}{}`", u128::BITS - max.leading_zeros() + sign);
            }
            Structure::Tuple(elements) => return write!(formatter, "a tuple of {}", elements.len()),
            Structure::Closed(within) => return Self(within).fmt(formatter),
            Structure::Any | Structure::Ignored => "any value",
            Structure::Unit => "no value",
            Structure::Bool => "a boolean",
            Structure::F32 => "`f32`",
            Structure::F64 => "`f64`",
            Structure::Decimal => "a decimal",
            Structure::Text => "a string",
            Structure::Time(TimeKind::Date) => "a date",
            Structure::Time(TimeKind::Local) => "a local time",
            Structure::Time(TimeKind::Instant | TimeKind::LocalOrInstant) => "a timestamp",
            Structure::Time(TimeKind::SystemTime) => "a `SystemTime`",
            Structure::Bytes => "bytes",
            Structure::Option(_) => "an optional value",
            Structure::List(_) => "a list",
            Structure::Set(_) => "a set",
            Structure::Map(..) => "a dictionary",
            Structure::Struct(_) => "a struct",
            Structure::Enum(_) => "an enum",
            Structure::Log(_) => "a `Log`",
            Structure::Rows(..) => "a `Map`",
        })
    }
}

/// Adds the fields that only `earlier` has. A value that `of` has rewritten still has them.
pub fn add_leftovers(of: &mut Structure, earlier: &Structure) {
    use Structure::{Closed, Enum, List, Log, Map, Rows, Set, Struct, Tuple};
    match (of, earlier.opened()) {
        (Struct(members), Struct(old)) | (Enum(members), Enum(old)) => {
            let is_struct = matches!(earlier.opened(), Struct(_));
            for old in old.iter().filter(|old| old.of != Structure::Ignored) {
                match members.iter_mut().find(|member| is_same(member, old)) {
                    Some(same) => add_leftovers(&mut same.of, &old.of),
                    None if is_struct => members.push(Member { is_required: false, ..old.clone() }),
                    None => {}
                }
            }
        }
        (Structure::Option(of), Structure::Option(old))
        | (List(of) | Set(of), List(old) | Set(old))
        | (Log(of), Log(old))
        | (Map(_, of), Map(_, old))
        | (Rows(_, of), Rows(_, old)) => add_leftovers(of, old),
        (Closed(of) | Structure::Option(of), _) => add_leftovers(of, earlier),
        (Tuple(elements), Tuple(old)) => {
            elements.iter_mut().zip(old).for_each(|(of, old)| add_leftovers(of, old));
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;
    use serde::de::{DeserializeOwned, IgnoredAny};

    use super::*;

    fn changes<Old: DeserializeOwned, New: DeserializeOwned>(reading: Reading) -> Vec<Change> {
        let rows = |_| [Structure::Any, Structure::Any];
        let edits =
            between(&Structure::of_stored::<Old>(&rows), &Structure::of_stored::<New>(&rows), reading);
        edits.into_iter().map(|edit| edit.change).collect()
    }

    macro_rules! structs {
        ($($(#[$outer:meta])* $name:ident { $($fields:tt)* })*) => {
            $(#[derive(Deserialize)] #[expect(dead_code, reason = "only its description is read")] $(#[$outer])* struct $name { $($fields)* })*
        };
    }

    structs! {
        Customer { id: uuid::Uuid, debt: rust_decimal::Decimal, blocked: Option<u32> }
        Renamed { id: uuid::Uuid, debt: rust_decimal::Decimal, blocked_at: Option<u32> }
        Aliased { id: uuid::Uuid, debt: rust_decimal::Decimal, #[serde(alias = "blocked")] blocked_at: Option<u64> }
        Retired { id: uuid::Uuid, debt: rust_decimal::Decimal, #[serde(default)] blocked: IgnoredAny, #[serde(default)] visits: u8 }
        Shorter { id: uuid::Uuid, debt: rust_decimal::Decimal }
        #[serde(deny_unknown_fields)]
        Strict { id: uuid::Uuid, debt: rust_decimal::Decimal }
        Longer { id: uuid::Uuid, debt: rust_decimal::Decimal, blocked: Option<u32>, visits: u8 }
        Counter { count: u64, #[serde(default)] visits: u8 }
        Data { data: Option<serde_json::Value> }
        Payload { payload: Option<serde_json::Value> }
    }

    #[test]
    fn additions_removals_and_aliases_are_no_edits() {
        assert_eq!(changes::<Customer, Aliased>(Reading::Plain), []);
        assert_eq!(changes::<Customer, Retired>(Reading::Plain), []);
        assert_eq!(changes::<Retired, Counter>(Reading::Plain).len(), 3, "`blocked` is not among them");
        assert_eq!(changes::<Customer, Shorter>(Reading::Plain), []);
        assert_eq!(changes::<Shorter, Customer>(Reading::Plain), []);
        assert_eq!(changes::<u32, Counter>(Reading::Plain), []);
        assert_eq!(changes::<([u8; 2], f32, u32), (Vec<i16>, f64, Option<f64>)>(Reading::Plain), []);
    }

    #[test]
    fn what_would_hide_a_value_is_an_edit() {
        let text = str::to_owned;
        let renamed = Change::Renamed { gone: text("blocked"), new: text("blocked_at") };
        assert_eq!(changes::<Vec<Customer>, Vec<Renamed>>(Reading::Plain), [renamed]);
        let renamed = Change::Renamed { gone: text("data"), new: text("payload") };
        assert_eq!(changes::<Data, Payload>(Reading::Plain), [renamed], "it has not grown");
        assert_eq!(changes::<Customer, Longer>(Reading::Plain), [Change::Required(text("visits"))]);
        assert_eq!(changes::<Customer, Strict>(Reading::Plain), [Change::Dropped(text("blocked"))]);
        assert_eq!(changes::<Customer, Shorter>(Reading::Whole), [Change::Dropped(text("blocked"))]);
        let narrowed = Change::Retyped { from: text("`u64`"), to: text("`u32`") };
        let no_alias = Change::NoAlias { name: text("blocked"), is_needed: false };
        assert_eq!(changes::<Aliased, Renamed>(Reading::Plain), [no_alias, narrowed]);
        assert_eq!(changes::<(u8, u8), (u8, u8, u8)>(Reading::Plain).len(), 1);
        assert_eq!(changes::<f32, f64>(Reading::Key).len(), 1);
    }
}
