//! Values as trees, for hashes and comparisons that do not depend on how a library prints them. The hashes are stored, so none may change.

use std::collections::HashMap;

use serde_json::Value as Json;
use values::assumptions::JSON_NUMBER;
use values::stored::Tree;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// One tree for all encodings of a value.
///
/// Bytes become a list of numbers, an `f32` the equal `f64`, and embedded JSON its value. A key that is an integer or a boolean
/// becomes a text, as it does in JSON.
pub(super) fn normal(tree: Tree) -> Tree {
    if let Some(embedded) =
        tree.raw_json().and_then(|json| of_json(json.get())).or_else(|| json_number(&tree))
    {
        return embedded;
    }
    match tree {
        Tree::F32(bits) => float(f32::from_bits(bits).into()),
        Tree::F64(bits) => float(f64::from_bits(bits)),
        Tree::Bytes(bytes) => Tree::List(bytes.into_iter().map(|byte| Tree::Unsigned(byte.into())).collect()),
        Tree::List(items) => Tree::List(items.into_iter().map(normal).collect()),
        Tree::Map(entries) => {
            Tree::Map(entries.into_iter().map(|(key, value)| (normal_key(key), normal(value))).collect())
        }
        leaf => leaf,
    }
}

/// The [normal] tree of a JSON text.
pub(super) fn of_json(text: &str) -> Option<Tree> {
    // This one limits the depth.
    serde_json::from_str::<Tree>(text).ok()?;
    Tree::of_json(serde_json::from_str(text).ok()?).map(normal)
}

/// The tree that journals without `Policy::hashes_trees` hash. Each leaf is the text that `serde_json` prints for it.
pub(super) fn printed(json: &Json) -> Tree {
    match json {
        Json::Array(items) => Tree::List(items.iter().map(printed).collect()),
        Json::Object(fields) => {
            Tree::Map(fields.iter().map(|(name, field)| (Tree::Text(name.clone()), printed(field))).collect())
        }
        leaf => Tree::Text(leaf.to_string()),
    }
}

/// The hash of a [normal] tree. Only the order of a map's entries does not count.
pub(super) fn hash(tree: &Tree, seed: u64) -> u64 {
    let tagged = |tag: u8, bits: u128| {
        // No text begins with this byte.
        let mut bytes = [0xff; 18];
        bytes[1] = tag;
        bytes[2..].copy_from_slice(&bits.to_le_bytes());
        xxh3_64_with_seed(&bytes, seed)
    };
    match tree {
        Tree::Text(text) => xxh3_64_with_seed(text.as_bytes(), seed),
        Tree::Null => tagged(0, 0),
        Tree::Some(null) => tagged(1, hash(null, 0).into()),
        Tree::Bool(value) => tagged(2, u128::from(*value)),
        Tree::Unsigned(number) => tagged(3, *number),
        Tree::Negative(number) => tagged(4, number.unsigned_abs()),
        Tree::F64(bits) => tagged(5, u128::from(*bits)),
        Tree::List(items) => tagged(6, items.iter().fold(0, |before, item| hash(item, before)).into()),
        Tree::Map(entries) => {
            let entries = entries.iter().map(|(key, value)| hash(value, hash(key, 0)));
            tagged(7, entries.fold(0, u64::wrapping_add).into())
        }
        Tree::F32(_) | Tree::Bytes(_) => hash(&normal(tree.clone()), seed),
    }
}

/// Whether it has a list whose elements differ.
pub(super) fn has_order(tree: &Tree) -> bool {
    match tree {
        Tree::List(items) => items.split_first().is_some_and(|(first, rest)| {
            let expected = hash(first, 0);
            rest.iter().any(|item| hash(item, 0) != expected) || has_order(first)
        }),
        Tree::Map(entries) => entries.iter().any(|(_, value)| has_order(value)),
        _ => false,
    }
}

/// Whether `whole` is `part` with further fields.
pub(super) fn is_part(part: &Tree, whole: &Tree) -> bool {
    match (part, whole) {
        (Tree::Map(part), Tree::Map(whole)) => {
            let fields: HashMap<_, _> = whole.iter().map(|(key, value)| (hash(key, 0), value)).collect();
            part.iter()
                .all(|(key, value)| fields.get(&hash(key, 0)).is_some_and(|whole| is_part(value, whole)))
        }
        (Tree::List(part), Tree::List(whole)) => {
            part.len() == whole.len() && part.iter().zip(whole).all(|(part, whole)| is_part(part, whole))
        }
        // JSON has no `f32`, so the type of `whole` may have rounded the number.
        (Tree::F64(bits), _) => part == whole || float((f64::from_bits(*bits) as f32).into()) == *whole,
        _ => part == whole,
    }
}

fn normal_key(key: Tree) -> Tree {
    match normal(key) {
        Tree::Unsigned(number) => Tree::Text(number.to_string()),
        Tree::Negative(number) => Tree::Text(number.to_string()),
        Tree::Bool(value) => Tree::Text(value.to_string()),
        key => key,
    }
}

/// The bits of a NaN depend on the processor.
fn float(number: f64) -> Tree {
    Tree::F64(if number.is_nan() { NAN_BITS } else { number.to_bits() })
}

/// The number that `serde_json` has written as its digits.
fn json_number(tree: &Tree) -> Option<Tree> {
    let Tree::Map(entries) = tree else { return None };
    let [(Tree::Text(name), Tree::Text(digits))] = &entries[..] else { return None };
    if name != JSON_NUMBER {
        return None;
    }
    let negative = || digits.parse().ok().filter(|number| *number < 0).map(Tree::Negative);
    digits.parse().ok().map(Tree::Unsigned).or_else(negative).or_else(|| digits.parse().ok().map(float))
}

const NAN_BITS: u64 = 0x7ff8 << 48;

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use bytes::Bytes;
    use serde::Serialize;
    use serde_json::json;
    use serde_json::value::RawValue;
    use values::cbor::Form;

    use super::*;
    use crate::format::payload::Payload;

    fn payload(value: &impl Serialize) -> Payload {
        Payload::unlimited(value, Form::Readable).unwrap()
    }

    fn digest(value: &impl Serialize) -> u64 {
        payload(value).digest()
    }

    fn raw(json: &str) -> Box<RawValue> {
        RawValue::from_string(json.to_owned()).unwrap()
    }

    /// One of each sort of value, and pairs that JSON prints or reads alike.
    fn digests() -> Vec<u64> {
        vec![
            digest(&()),
            digest(&Some(())),
            digest(&true),
            digest(&1),
            digest(&-1),
            digest(&1.0),
            digest(&"1"),
            digest(&1e16),
            digest(&10_000_000_000_000_000_u64),
            digest(&u128::MAX),
            digest(&(u128::MAX - 1)),
            digest(&i128::MIN),
            digest(&f64::NAN),
            digest(&f64::INFINITY),
            digest(&[0_u8; 0]),
            digest(&json!({})),
            digest(&[1, 2]),
            digest(&[2, 1]),
            digest(&[[1], [2]]),
            digest(&json!({"a": 1, "b": 2})),
            digest(&json!({"a": 2, "b": 1})),
            digest(&BTreeMap::from([((1, 2), "é")])),
        ]
    }

    #[test]
    fn digests_never_change() {
        let pinned = [
            0x3682_fb2a_56f1_187a,
            0xc7aa_7596_bdf9_2eca,
            0xf559_4cf4_10a7_092f,
            0x19c5_8ff4_47b5_2a65,
            0x019c_98c9_e833_5bd6,
            0x8890_dec7_2393_ff33,
            0x65cd_2502_8f98_f158,
            0x6076_10f4_3fab_7ff2,
            0x56a2_b27e_1ad6_feff,
            0x6b6c_12a4_e800_b428,
            0x0989_3030_920e_f48d,
            0x366b_0fdd_01cb_65a1,
            0x171d_c16d_4159_dd53,
            0x8ae0_3331_854b_9a75,
            0xaecf_4ce7_3c40_ae40,
            0x5d3b_fc75_0f51_bc60,
            0x84e6_cc06_ca27_3359,
            0xdedc_2e4b_c47e_7414,
            0xb637_5d14_8356_357b,
            0xca86_98ca_f8bf_1415,
            0x47e6_15b5_cb1e_5a83,
            0x990f_2272_984e_58d3,
        ];
        assert_eq!(digests(), pinned);
    }

    #[test]
    fn different_values_have_different_digests() {
        assert_eq!(BTreeSet::from_iter(digests()).len(), digests().len());
    }

    #[test]
    fn the_encodings_of_one_value_have_one_digest() {
        #[derive(Serialize)]
        struct Backwards {
            b: f32,
            a: u8,
        }
        assert_eq!(digest(&Backwards { b: 0.5, a: 1 }), digest(&json!({"a": 1, "b": 0.5})));
        assert_eq!(digest(&Bytes::from_static(&[1, 2])), digest(&[1, 2]));
        assert_eq!(digest(&BTreeMap::from([(-7, 1), (7, 2)])), digest(&json!({"7": 2, "-7": 1})));
        assert_eq!(digest(&f64::NAN), digest(&-f32::NAN));
        assert_eq!(digest(&raw(&format!("[{}, 1e16]", u128::MAX))), digest(&(u128::MAX, 1e16)));
    }

    #[test]
    fn the_spelling_of_a_json_number_does_not_count() {
        let with_arbitrary_precision = |digits| digest(&BTreeMap::from([(JSON_NUMBER, digits)]));
        for spelling in ["1e16", "1e+16", "10000000000000000.0"] {
            assert_eq!([digest(&raw(spelling)), with_arbitrary_precision(spelling)], [digest(&1e16); 2]);
        }
        assert_eq!(["7", "-7", "-0"].map(with_arbitrary_precision), [digest(&7), digest(&-7), digest(&-0.0)]);
    }

    #[test]
    fn a_part_lacks_fields_and_has_the_same_numbers() {
        let whole = payload(&(json!({"to": "ada", "id": 7}), 0.1_f32, u128::MAX));
        let is_part = |to, share: f64, id: u128| payload(&(json!({"to": to}), share, id)).is_part_of(&whole);
        assert!(is_part("ada", 0.1, u128::MAX));
        assert!(!is_part("bob", 0.1, u128::MAX));
        assert!(!is_part("ada", 0.2, u128::MAX));
        assert!(!is_part("ada", 0.1, u128::MAX - 1));
    }
}
