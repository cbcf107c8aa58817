//! Keys whose bytes sort as their values do, in the manner of FoundationDB's tuples.
//!
//! A key is its elements and a zero. A value that is no tuple or list is one element. Each element begins with its type, so a key
//! can be shown without the program. No element begins with 0xFF, so that byte bounds all keys with a prefix.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::cbor;
use crate::stored::{self, Tree};

/// The bytes of a key. It fails for a struct, a map, or more than 1,024 bytes.
pub fn encode<K: Serialize + ?Sized>(key: &K) -> Result<Bytes, String> {
    let mut bytes = elements(key)?;
    bytes.push(END);
    match bytes.len() {
        0..=KEY_BYTES_MAX => Ok(bytes.into()),
        length => Err(format!("a key has {length} bytes: expected at most {KEY_BYTES_MAX}")),
    }
}

/// As [`encode`] writes a `u64`.
pub fn number(number: u64) -> Bytes {
    let mut bytes = Vec::with_capacity(10);
    write(&Tree::Unsigned(number.into()), &mut bytes);
    bytes.push(END);
    bytes.into()
}

/// A key, and the bytes that follow it. Call it in the scope of a system.
pub fn decode<K: DeserializeOwned>(bytes: &[u8]) -> Result<(K, &[u8]), String> {
    let (elements, rest) = split(bytes).ok_or("a key is malformed")?;
    Ok((typed(elements)?, rest))
}

/// The bytes that follow a key.
pub fn rest(bytes: &[u8]) -> Option<&[u8]> {
    Some(split(bytes)?.1)
}

/// The elements of a key, and the bytes that follow it.
pub fn split(mut bytes: &[u8]) -> Option<(Vec<Tree>, &[u8])> {
    Some((read_list(&mut bytes, 0)?, bytes))
}

pub(crate) fn typed<K: DeserializeOwned>(elements: Vec<Tree>) -> Result<K, String> {
    let alone = match &elements[..] {
        [Tree::List(_)] => None,
        [element] => cbor::encode(element).ok().and_then(|encoded| stored::decode(&encoded).ok()),
        _ => None,
    };
    alone.map_or_else(|| stored::decode(&Tree::List(elements).encode()), Ok)
}

/// The bytes of one element.
pub(crate) fn element(tree: &Tree) -> Vec<u8> {
    let mut bytes = Vec::new();
    write(tree, &mut bytes);
    bytes
}

/// The contents of a text or of bytes, in which a zero must not be taken for their end.
pub(crate) fn escaped(contents: &[u8]) -> impl Iterator<Item = u8> {
    contents.iter().flat_map(|byte| [*byte].into_iter().chain((*byte == END).then_some(ABOVE)))
}

/// How the element of each text that begins with these bytes begins.
pub fn text_start(text: &[u8]) -> Vec<u8> {
    [TEXT].into_iter().chain(escaped(text)).collect()
}

/// The key that is this text, followed by `rest`.
pub fn text_key(text: &[u8], rest: &[u8]) -> Bytes {
    [&text_start(text)[..], &[END, END], rest].concat().into()
}

/// The lowest arguments of [`text_key`] whose result is not below a bound. `None` if all are below it.
pub fn text_key_from(bound: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    let mut text = Vec::new();
    let mut bytes = match bound {
        [TEXT, bytes @ ..] => bytes,
        [] | [0..TEXT, ..] => &[],
        _ => return None,
    };
    loop {
        match bytes {
            [] | [END] => return Some((text, &[])),
            [END, END, rest @ ..] => return Some((text, rest)),
            [END, ABOVE, rest @ ..] => {
                text.push(END);
                bytes = rest;
            }
            [END, ..] => return Some(([&text[..], &[END]].concat(), &[])),
            [byte, rest @ ..] => {
                text.push(*byte);
                bytes = rest;
            }
        }
    }
}

/// It is `true` for each key with a float that is zero, and for few others. It does not see into a `Descending`.
pub(crate) fn may_have_zero(key: &[u8]) -> bool {
    key.windows(3).any(|bytes| matches!(bytes, [F32 | F64, 0x80, 0] | [F32 | F64, 0x7F, 0xFF]))
}

/// Two parts of a row's key, one after the other.
pub fn joined(first: &[u8], second: &[u8]) -> Bytes {
    [first, second].concat().into()
}

/// A key without its [`END`], which is how all keys with these first elements begin.
pub fn elements<K: Serialize + ?Sized>(key: &K) -> Result<Vec<u8>, String> {
    let encoded = cbor::encode(key).map_err(|error| error.to_string())?;
    let tree = stored::decode(&encoded)?;
    let mut bytes = Vec::with_capacity(encoded.len() + FRAMING_BYTES);
    if has_struct(&tree) {
        return Err("a key cannot be a struct or map, whose bytes would change with its fields: use a tuple"
            .to_owned());
    }
    match tree {
        Tree::List(elements) => elements.iter().for_each(|element| write(element, &mut bytes)),
        element => write(&element, &mut bytes),
    }
    Ok(bytes)
}

/// A map of one entry may be the variant of an enum.
fn has_struct(tree: &Tree) -> bool {
    match tree {
        Tree::List(items) => items.iter().any(has_struct),
        Tree::Map(entries) if time(entries).is_some() => false,
        Tree::Map(entries) => !matches!(&entries[..], [(_, contents)] if !has_struct(contents)),
        _ => false,
    }
}

/// The type, seconds and nanoseconds of a `SystemTime` or `Duration`. JSON may have the fields in either order.
pub(crate) fn time(entries: &[(Tree, Tree)]) -> Option<(u8, [&Tree; 2])> {
    let entries: &[_; 2] = entries.try_into().ok()?;
    let field = |name: &str| {
        entries.iter().find_map(|entry| match entry {
            (Tree::Text(field), number @ Tree::Unsigned(_)) if field == name => Some(number),
            _ => None,
        })
    };
    [TIME, DURATION].into_iter().find_map(|kind| {
        let [seconds, nanoseconds] = time_fields(kind);
        Some((kind, [field(seconds)?, field(nanoseconds)?]))
    })
}

/// As serde names them.
fn time_fields(kind: u8) -> [&'static str; 2] {
    if kind == TIME { ["secs_since_epoch", "nanos_since_epoch"] } else { ["secs", "nanos"] }
}

fn write(tree: &Tree, bytes: &mut Vec<u8>) {
    // The number of bytes that a magnitude needs.
    let width = |magnitude: u128| 16 - u8::try_from(magnitude.leading_zeros() / 8).expect("it is at most 16");
    let delimited = |bytes: &mut Vec<u8>, kind, contents: &[u8]| {
        bytes.push(kind);
        if contents.contains(&END) {
            bytes.extend(escaped(contents));
        } else {
            bytes.extend_from_slice(contents);
        }
        bytes.push(END);
    };
    match tree {
        Tree::Null => bytes.push(NULL),
        Tree::Some(contents) => {
            write(contents, bytes);
            bytes.push(ABOVE);
        }
        Tree::Bool(value) => bytes.push(FALSE + u8::from(*value)),
        Tree::Negative(number) => {
            let width = width(number.unsigned_abs());
            bytes.push(ZERO - width);
            bytes.extend(&(!number.unsigned_abs()).to_be_bytes()[usize::from(16 - width)..]);
        }
        Tree::Unsigned(number) => {
            bytes.push(ZERO + width(*number));
            bytes.extend(&number.to_be_bytes()[usize::from(16 - width(*number))..]);
        }
        Tree::F32(bits) => {
            bytes.extend([F32].into_iter().chain(flipped(bits.to_be_bytes(), bits >> 31 == 1)));
        }
        Tree::F64(bits) => {
            bytes.extend([F64].into_iter().chain(flipped(bits.to_be_bytes(), bits >> 63 == 1)));
        }
        Tree::Bytes(contents) => delimited(bytes, BYTES, contents),
        Tree::Text(text) => delimited(bytes, TEXT, text.as_bytes()),
        Tree::List(items) => {
            bytes.push(LIST);
            items.iter().for_each(|item| write(item, bytes));
            bytes.push(END);
        }
        Tree::Map(entries) => {
            if let Some((kind, numbers)) = time(entries) {
                bytes.push(kind);
                numbers.into_iter().for_each(|number| write(number, bytes));
            } else {
                bytes.push(MAP);
                entries.iter().flat_map(|(key, value)| [key, value]).for_each(|item| write(item, bytes));
            }
            bytes.push(END);
        }
    }
}

/// Makes the bits of a float sort as numbers do, or undoes that.
fn flipped<const N: usize>(mut bits: [u8; N], is_negative: bool) -> [u8; N] {
    if is_negative {
        return bits.map(|byte| !byte);
    }
    bits[0] ^= 0x80;
    bits
}

/// Reads elements up to their end.
fn read_list(bytes: &mut &[u8], depth: usize) -> Option<Vec<Tree>> {
    let mut items = (depth <= DEPTH_MAX).then(Vec::new)?;
    loop {
        let kind = *bytes.split_off_first()?;
        items.push(match kind {
            END => return Some(items),
            NULL => {
                let levels = bytes.iter().take(DEPTH_MAX).take_while(|byte| **byte == ABOVE).count();
                bytes.split_off(..levels)?.iter().fold(Tree::Null, |tree, _| Tree::Some(Box::new(tree)))
            }
            FALSE | TRUE => Tree::Bool(kind == TRUE),
            NEGATIVE..ZERO => {
                let magnitude = !read_number(bytes, ZERO - kind, u128::MAX)?;
                Tree::Negative(0_i128.checked_sub_unsigned(magnitude)?)
            }
            ZERO..F32 => Tree::Unsigned(read_number(bytes, kind - ZERO, 0)?),
            F32 => Tree::F32(u32::from_be_bytes(read_float(bytes)?)),
            F64 => Tree::F64(u64::from_be_bytes(read_float(bytes)?)),
            BYTES => Tree::Bytes(read_escaped(bytes)?),
            TEXT => Tree::Text(String::from_utf8(read_escaped(bytes)?).ok()?),
            LIST => Tree::List(read_list(bytes, depth + 1)?),
            MAP => {
                let mut items = read_list(bytes, depth + 1)?.into_iter();
                Tree::Map(std::iter::from_fn(|| items.next().zip(items.next())).collect())
            }
            TIME | DURATION => {
                let fields = time_fields(kind).map(|name| Tree::Text(name.to_owned()));
                Tree::Map(fields.into_iter().zip(read_list(bytes, depth + 1)?).collect())
            }
            _ => return None,
        });
    }
}

/// `high` fills the bytes that were left out.
fn read_number(bytes: &mut &[u8], width: u8, high: u128) -> Option<u128> {
    Some(
        bytes
            .split_off(..usize::from(width))?
            .iter()
            .fold(high, |number, byte| number << 8 | u128::from(*byte)),
    )
}

fn read_float<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let bits: [u8; N] = bytes.split_off(..N)?.try_into().ok()?;
    Some(flipped(bits, bits[0] < 0x80))
}

fn read_escaped(bytes: &mut &[u8]) -> Option<Vec<u8>> {
    let mut contents = Vec::new();
    loop {
        let end = bytes.iter().position(|byte| *byte == END)?;
        contents.extend_from_slice(&bytes[..end]);
        *bytes = &bytes[end + 1..];
        let Some(rest) = bytes.strip_prefix(&[ABOVE]) else { return Some(contents) };
        contents.push(END);
        *bytes = rest;
    }
}

/// It ends a key.
pub const END: u8 = 0;
/// An `ABOVE` follows it for each `Some` around it.
const NULL: u8 = 1;
const FALSE: u8 = 2;
const TRUE: u8 = 3;
/// The type of an integer is `ZERO` plus or minus its width.
const NEGATIVE: u8 = ZERO - 16;
const ZERO: u8 = 20;
const F32: u8 = ZERO + 17;
const F64: u8 = 38;
const BYTES: u8 = 39;
pub(crate) const TEXT: u8 = 40;
const LIST: u8 = 41;
const MAP: u8 = 42;
const TIME: u8 = 43;
const DURATION: u8 = 44;
/// No element begins with it.
pub const ABOVE: u8 = 0xFF;

const KEY_BYTES_MAX: usize = 1_024;
const DEPTH_MAX: usize = 64;
/// What a short text gains as a key, compared with its CBOR: the end of its element, and that of the key.
const FRAMING_BYTES: usize = 2;

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use proptest::prelude::*;

    use super::*;
    use crate::stored::Value;

    type Key = (i128, String, Vec<u8>, Option<(u128, bool)>);

    fn keys() -> impl Strategy<Value = Key> {
        let small = prop_oneof![-300..300_i128, any::<i128>(), Just(i128::MIN)];
        (
            small,
            "[\0a\u{ff}]{0,2}",
            prop::collection::vec(prop::sample::select(&[0, 1, 255][..]), 0..3),
            any::<Option<(u128, bool)>>(),
        )
    }

    proptest! {
        #[test]
        fn keys_sort_as_their_values_and_are_read_back(mut one in keys(), other in keys(), shared in 0..4_u8) {
            (one.0, one.1) = (if shared > 0 { other.0 } else { one.0 }, if shared > 1 { other.1.clone() } else { one.1 });
            let (first, second) = (encode(&one).unwrap(), encode(&other).unwrap());
            prop_assert_eq!(first.cmp(&second), one.cmp(&other));
            let row = joined(&first, b"rest");
            prop_assert_eq!(decode::<Key>(&row), Ok((one.clone(), &b"rest"[..])));
        }

        #[test]
        fn floats_sort_as_numbers(one: f64, other: f64, short: f32) {
            prop_assert_eq!(encode(&one).cmp(&encode(&other)), one.total_cmp(&other));
            prop_assert_eq!(decode::<(f64, f32)>(&encode(&(one, short)).unwrap()).unwrap().0, (one, short));
        }

        #[test]
        fn any_bound_divides_texts_as_it_divides_their_keys(
            text in "[\0a\u{1}]{0,3}",
            rest in prop::collection::vec(0..3_u8, 0..2),
            first in prop::sample::select(&[TEXT - 1, TEXT, TEXT, TEXT, ABOVE][..]),
            others in prop::collection::vec(prop::sample::select(&[END, 1, b'a', ABOVE][..]), 0..6),
        ) {
            let (key, bound) = (text_key(text.as_bytes(), &rest), joined(&[first], &others));
            prop_assert_eq!(&key, &joined(&encode(&text).unwrap(), &rest));
            let is_within = text_key_from(&bound).is_some_and(|lowest| (text.into_bytes(), &rest[..]) >= lowest);
            prop_assert_eq!(is_within, key >= bound);
        }

        #[test]
        fn any_bytes_are_a_key_or_an_error(bytes in prop::collection::vec(0..46_u8, 0..40)) {
            if let Ok((_, rest)) = decode::<Value>(&bytes) {
                prop_assert!(rest.len() < bytes.len());
            }
        }
    }

    fn assert_sorted<K: Serialize + DeserializeOwned + PartialEq + std::fmt::Debug>(keys: &[K]) {
        let encoded: Vec<_> = keys.iter().map(|key| encode(key).unwrap()).collect();
        assert!(encoded.is_sorted_by(|one, other| one < other), "{keys:?}");
        for (key, bytes) in keys.iter().zip(&encoded) {
            assert_eq!(&decode::<K>(bytes).unwrap().0, key);
        }
    }

    #[test]
    fn times_and_durations_sort_in_order_and_are_the_same_keys_in_json() {
        let durations = [(0, 0), (0, 999_999_999), (1, 0), (255, 256), (256, 1), (1 << 40, 0)]
            .map(|(seconds, nanoseconds)| Duration::new(seconds, nanoseconds));
        assert_sorted(&durations);
        assert_sorted(&durations.map(|since| ("due".to_owned(), Some(SystemTime::UNIX_EPOCH + since))));

        let key = encode(&(SystemTime::UNIX_EPOCH + durations[3])).unwrap();
        let shown = decode::<Value>(&key).unwrap().0.to_string();
        assert_eq!(shown, r#"{"secs_since_epoch":255,"nanos_since_epoch":256}"#);
        let typed = |json: &str| encode(&json.parse::<Value>().unwrap());
        assert_eq!(typed(&shown), Ok(key.clone()));
        assert_eq!(typed(r#"{"nanos_since_epoch":256,"secs_since_epoch":255}"#), Ok(key));
        assert!(
            typed(r#"{"secs":1,"nanos":-1}"#).is_err() && typed(r#"{"secs":1,"nanos":0,"a":0}"#).is_err()
        );
    }

    #[test]
    fn nested_options_sort_as_their_values() {
        assert_sorted(&[None, Some(None), Some(Some(None)), Some(Some(Some(false)))]);
        assert_sorted(&[(None, 9), (Some(None), 1), (Some(Some(-1)), 0)]);
    }

    #[test]
    fn keys_have_these_bytes() {
        assert_eq!(encode(&(Duration::new(1, 0), Some(()))).unwrap(), &b"\x2c\x15\x01\x14\0\x01\xff\0"[..]);
        assert_eq!(encode(&SystemTime::UNIX_EPOCH).unwrap(), &b"\x2b\x14\x14\0\0"[..]);
        assert_eq!(encode(&(-1, "a\0", 256)).unwrap(), &b"\x13\xfe\x28a\0\xff\0\x16\x01\0\0"[..]);
        assert_eq!([0, u64::MAX].map(number), [0, u64::MAX].map(|key| encode(&key).unwrap()));
    }

    #[test]
    fn a_list_of_one_element_is_not_mistaken_for_that_element() {
        let nested = vec![Vec::<u8>::new()];
        assert_eq!(decode::<Vec<Vec<u8>>>(&encode(&nested).unwrap()).unwrap().0, nested);
        assert_eq!(decode::<Vec<u8>>(&encode(&[7]).unwrap()).unwrap().0, [7]);
    }
}
