//! Keys for tools, which have no types. A key is stored in the compact form, and people write it as it is in JSON.

use std::collections::BTreeMap;
use std::net::IpAddr;

use jiff::fmt::temporal::Pieces;
use netcore::input::quote::shortened;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::sorting::Wrapped;
use crate::json::exact::float;
use crate::stored::{Tree, Value, decode, encode};

/// A stored key as JSON has its type. Sixteen bytes are taken for a UUID.
pub(crate) fn shown(key: &Tree) -> Tree {
    match key {
        Tree::List(items) => Tree::List(items.iter().map(shown).collect()),
        Tree::Bytes(bytes) => match <[u8; 16]>::try_from(&bytes[..]) {
            Ok(id) => Tree::Text(uuid_text(u128::from_be_bytes(id))),
            Err(_) => key.clone(),
        },
        Tree::Map(entries) => {
            let wrapped =
                typed::<Wrapped>(key).and_then(|wrapped| wrapped.contents()).map(|contents| shown(&contents));
            let address = || typed::<IpAddr>(key).map(|address| Tree::Text(address.to_string()));
            let variant = || {
                Tree::Map(entries.iter().map(|(name, contents)| (name.clone(), shown(contents))).collect())
            };
            wrapped.or_else(address).unwrap_or_else(variant)
        }
        _ => key.clone(),
    }
}

/// What a key selects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// All keys with these first elements.
    Prefix,
    /// An end of a range, for which the order of the keys matters too.
    Bound,
}

/// Reads a key, or its first elements, as the type that some stored keys have. An element that none of them has stays as it is.
pub fn read(json: &str, role: Role, samples: &[Value]) -> Result<Value, String> {
    let key = Reader { role, is_confirmed: true }.key(json, samples);
    key.map(Value::of_tree).map_err(|reason| format!("cannot use {} as a key: {reason}", shortened(json)))
}

/// Whether the stored keys show that each element of a key has its stored form already.
pub fn is_confirmed(json: &str, role: Role, samples: &[Value]) -> bool {
    let mut reader = Reader { role, is_confirmed: true };
    reader.key(json, samples).is_ok() && reader.is_confirmed
}

/// A bound that is moved to the start or the end of its second, if it has an unwrapped time. As a text, `00.25Z` is below `00Z`.
pub fn widened(bound: &Value, is_upper: bool) -> Option<Value> {
    let elements = elements_of(bound);
    let (at, (second, _)) =
        elements.iter().enumerate().find_map(|(at, element)| Some((at, utc_time(element)?)))?;
    let edge = Tree::Text([second, if is_upper { "~" } else { "" }].concat());
    Some(Value::of_tree(Tree::List([&elements[..at], &[edge]].concat())))
}

/// A key whose unwrapped times have nine places, so that they compare as instants.
pub fn padded(key: &Value) -> Tree {
    let pad = |element: &Tree| match utc_time(element) {
        Some((second, fraction)) => Tree::Text(format!("{second}.{fraction:0<9}Z")),
        None => element.clone(),
    };
    Tree::List(elements_of(key).iter().map(pad).collect())
}

fn elements_of(key: &Value) -> &[Tree] {
    match key.tree() {
        Tree::List(elements) => elements,
        element => std::slice::from_ref(element),
    }
}

/// The text up to its second, and the digits of its fraction.
fn utc_time(element: &Tree) -> Option<(&str, &str)> {
    let Tree::Text(text) = element else { return None };
    let (second, rest) = text.strip_suffix('Z')?.split_at_checked("2026-02-01T00:00:00".len())?;
    let fraction = if rest.is_empty() { rest } else { rest.strip_prefix('.')? };
    Pieces::parse(text).is_ok().then_some((second, fraction))
}

struct Reader {
    role: Role,
    is_confirmed: bool,
}

impl Reader {
    /// A key is a list of elements, and one element is written without the list.
    fn key(&mut self, json: &str, samples: &[Value]) -> Result<Tree, String> {
        // This one limits the depth.
        let is_list = matches!(parsed(json)?, Tree::List(_));
        let json: &RawValue = parsed(json)?;
        let samples = Vec::from_iter(samples.iter().map(Value::tree));
        if is_list && samples.iter().any(|sample| is_shown_as_list(sample)) {
            let whole = self.element(json, &samples);
            if whole.is_ok() {
                return whole;
            }
        }
        let lists = Vec::from_iter(samples.into_iter().map(|sample| match sample {
            Tree::List(elements) => &elements[..],
            element => std::slice::from_ref(element),
        }));
        self.list(if is_list { parsed(json.get())? } else { vec![json] }, &lists)
    }

    fn list(&mut self, items: Vec<&RawValue>, samples: &[&[Tree]]) -> Result<Tree, String> {
        let mut elements = Vec::new();
        for (at, item) in items.into_iter().enumerate() {
            elements
                .push(self.element(item, &Vec::from_iter(samples.iter().filter_map(|list| list.get(at))))?);
        }
        Ok(Tree::List(elements))
    }

    fn element(&mut self, json: &RawValue, samples: &[&Tree]) -> Result<Tree, String> {
        let given = Tree::of_json(json).ok_or("an integer has more than 128 bits")?;
        let reversed = Vec::from_iter(samples.iter().filter_map(|sample| descending(sample)));
        if !reversed.is_empty() && !samples.contains(&&given) {
            self.is_confirmed = false;
            let contents = self.element(json, &Vec::from_iter(&reversed))?;
            return tree(&Wrapped::descending(&contents))
                .ok_or_else(|| "it is too long, or is a struct".to_owned());
        }
        let lists = Vec::from_iter(samples.iter().filter_map(|sample| match sample {
            Tree::List(items) => Some(&items[..]),
            _ => None,
        }));
        if matches!(given, Tree::List(_)) && !lists.is_empty() {
            return self.list(parsed(json.get())?, &lists);
        }
        if let Some((name, _)) = variant(&given) {
            let same =
                samples.iter().filter_map(|sample| variant(sample)).filter(|(other, _)| *other == name);
            let contents = Vec::from_iter(same.map(|(_, contents)| contents));
            if !contents.is_empty() {
                let entry: BTreeMap<String, &RawValue> = parsed(json.get())?;
                return Ok(Tree::Map(vec![(
                    Tree::Text(name.to_owned()),
                    self.element(entry[name], &contents)?,
                )]));
            }
        }
        self.scalar(given, json.get(), samples)
    }

    /// The samples of an untagged enum differ. One that takes the element as it is comes first.
    fn scalar(&mut self, given: Tree, json: &str, samples: &[&Tree]) -> Result<Tree, String> {
        let typed = samples.iter().filter(|sample| !matches!(sample, Tree::Null | Tree::Some(_)));
        let readings = Vec::from_iter(typed.map(|sample| convert(&given, json, sample, self.role)));
        if given == Tree::Null || readings.iter().any(|reading| reading.as_ref() == Ok(&given)) {
            // Another variant does not show the type of this one's contents.
            self.is_confirmed &= variant(&given).is_none() && !samples.is_empty();
            return Ok(given);
        }
        self.is_confirmed = false;
        let best = readings.into_iter().min_by_key(Result::is_err).unwrap_or(Ok(given));
        best.map_err(|expected| format!("expected {expected}"))
    }
}

/// Gives an element the kind of a stored one. The error describes that kind.
fn convert(given: &Tree, json: &str, stored: &Tree, role: Role) -> Result<Tree, &'static str> {
    // A number keeps its spelling, because 19.90 is another text than 19.9. Python gives a wrapper in its stored form.
    let text = match (given, typed::<Wrapped>(given)) {
        (Tree::Text(text), _) => text.clone(),
        (_, Some(Wrapped::Number([_, text]) | Wrapped::Time(text))) => text,
        _ => json.to_owned(),
    };
    match stored {
        Tree::Null | Tree::Some(_) => Ok(given.clone()),
        Tree::Bool(_) => text.parse().map(Tree::Bool).or(Err("`true` or `false`")),
        Tree::Unsigned(_) | Tree::Negative(_) => {
            let integer = tree(&text.parse::<i128>().ok()).or_else(|| text.parse().ok().map(Tree::Unsigned));
            integer.ok_or("an integer")
        }
        Tree::F32(_) => float(&text).map(f32::to_bits).map(Tree::F32).ok_or("a number that an `f32` holds"),
        Tree::F64(_) => float(&text).map(f64::to_bits).map(Tree::F64).ok_or("a number that an `f64` holds"),
        Tree::Bytes(_) => {
            let id = uuid_number(&text).map(|id| id.to_be_bytes().into());
            id.or_else(|| parsed(json).ok()).map(Tree::Bytes).ok_or("a UUID, or a list of bytes")
        }
        Tree::List(_) => Err("a list"),
        Tree::Text(stored) if variant(given).is_some() && is_name(stored) => Ok(given.clone()),
        Tree::Text(_) if matches!(given, Tree::List(_) | Tree::Map(_)) => Err("a text"),
        Tree::Text(stored) if role == Role::Bound => text_bound(given, text, stored),
        Tree::Text(_) => Ok(Tree::Text(text)),
        Tree::Map(fields) => match typed::<Wrapped>(stored) {
            Some(Wrapped::Number(_)) => tree(&Wrapped::number(&text)).ok_or("a number"),
            Some(Wrapped::Time(_)) => {
                tree(&Wrapped::time(&text)).ok_or("a time with an offset, such as 2026-02-01T00:00:00Z")
            }
            _ if variant(stored).is_some() && variant(given).is_some() => Ok(given.clone()),
            _ if typed::<IpAddr>(stored).is_some() => {
                tree(&text.parse::<IpAddr>().ok()).ok_or("an IP address")
            }
            _ => match given {
                Tree::Text(name) if variant(stored).is_some() && is_name(name) => Ok(given.clone()),
                Tree::Map(entries)
                    if fields.iter().all(|(name, _)| entries.iter().any(|entry| entry.0 == *name)) =>
                {
                    Ok(given.clone())
                }
                _ => Err("an object like those that are listed without a bound"),
            },
        },
    }
}

/// A stored text may be a `Decimal` or a time. A bound is rejected if it asks for an order that the texts may not have.
fn text_bound(given: &Tree, text: String, stored: &str) -> Result<Tree, &'static str> {
    if !matches!(given, Tree::Text(_)) && Wrapped::number(&stored).is_some() {
        return Err(
            "a text in double quotes: these numbers are stored as texts, so 100 sorts before 20. Wrap the key in `ByNumber` for their order as numbers",
        );
    }
    if let Some(time) = Pieces::parse(stored).ok().filter(|_| stored.get(4..5) == Some("-")) {
        // A last character such as `~` ends the range after all texts with that beginning.
        let beginning = text.trim_end_matches(|last: char| !last.is_ascii_digit());
        let mut pairs = beginning.bytes().zip(stored.bytes()).take("2026-02-01T00:00:00".len());
        let has_layout =
            pairs.all(|(one, other)| one == other || (one.is_ascii_digit() && other.is_ascii_digit()));
        let offset = Pieces::parse(&text).ok().and_then(|bound| bound.to_numeric_offset());
        if is_name(&text) || !has_layout || (offset.is_some() && offset != time.to_numeric_offset()) {
            return Err("a date or time with the layout and offset of the stored ones, which sort as texts");
        }
    }
    Ok(Tree::Text(text))
}

/// The name and the contents of a variant.
fn variant(element: &Tree) -> Option<(&str, &Tree)> {
    let Tree::Map(entries) = element else { return None };
    let [(Tree::Text(name), contents)] = &entries[..] else { return None };
    typed::<Wrapped>(element).is_none().then_some((name, contents))
}

fn is_name(text: &str) -> bool {
    text.starts_with(char::is_alphabetic)
}

/// The contents of a `Descending`.
fn descending(element: &Tree) -> Option<Tree> {
    typed::<Wrapped>(element).filter(|wrapped| matches!(wrapped, Wrapped::Descending(_)))?.contents()
}

/// Whether a list may stand for this one element.
fn is_shown_as_list(element: &Tree) -> bool {
    matches!(element, Tree::Bytes(_)) || descending(element).is_some()
}

fn parsed<'a, T: Deserialize<'a>>(json: &'a str) -> Result<T, String> {
    serde_json::from_str(json).map_err(|error| error.to_string())
}

fn typed<T: serde::de::DeserializeOwned>(tree: &Tree) -> Option<T> {
    decode(&tree.encode()).ok()
}

fn tree(value: &Option<impl Serialize>) -> Option<Tree> {
    decode(&encode(value.as_ref()?).ok()?).ok()
}

fn uuid_text(id: u128) -> String {
    let digits = format!("{id:032x}");
    [0..8, 8..12, 12..16, 16..20, 20..32].map(|group| &digits[group]).join("-")
}

fn uuid_number(text: &str) -> Option<u128> {
    let digits = text.replace('-', "");
    u128::from_str_radix(&digits, 16).ok().filter(|_| digits.len() == 32)
}

#[cfg(test)]
mod tests {
    use rust_decimal::Decimal;

    use super::*;
    use crate::keys::ordered;
    use crate::keys::sorting::{ByNumber, ByTime, Descending};

    #[test]
    fn a_key_is_shown_as_json_has_it_and_is_read_from_that() {
        let (price, address) = (Decimal::new(199, 1), IpAddr::from([10, 0, 0, 1]));
        let key = (
            uuid::Uuid::from_u128(0xab),
            2.5_f32,
            price,
            Descending(ByNumber(price)),
            ByTime(jiff::Timestamp::UNIX_EPOCH),
            address,
            Ok::<_, ()>(uuid::Uuid::nil()),
        );
        let stored = ordered::decode::<Tree>(&ordered::encode(&key).unwrap()).unwrap().0;
        let json = serde_json::to_string(&key).unwrap();
        assert_eq!(shown(&stored).to_string(), json.replace("00Z", "00.000000000Z"));
        for text in [json.clone(), json.replace(r#""19.9""#, "19.9"), json.replace("ab", "AB")] {
            assert_eq!(
                read(&text, Role::Prefix, &[Value::of_tree(stored.clone())]).unwrap().tree(),
                &stored,
                "{text}"
            );
        }
    }
}
