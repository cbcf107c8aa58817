//! Keys for tools, which have no types. A key is stored in the compact form, and people write it as it is in JSON.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::Serialize;
use serde_json::value::RawValue;

use super::sorting::Wrapped;
use super::{Tree, decode, encode};

/// A stored key as JSON has its type. Sixteen bytes are taken for a UUID.
pub(super) fn shown(key: &Tree) -> Tree {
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

/// Gives a key in JSON the kinds of element that a stored key has. An element that cannot have its kind stays as it is.
pub(super) fn like(json: &RawValue, stored: &Tree) -> Option<Tree> {
    let given = Tree::of_json(json)?;
    // A number keeps its spelling, because 19.90 is another text than 19.9.
    let text = if let Tree::Text(text) = &given { text } else { json.get() };
    let converted = match (&given, stored) {
        (Tree::List(_), Tree::List(stored)) => {
            let items: Vec<&RawValue> = serde_json::from_str(json.get()).ok()?;
            let kinds = stored.iter().chain(std::iter::repeat(&Tree::Null));
            items
                .into_iter()
                .zip(kinds)
                .map(|(item, stored)| like(item, stored))
                .collect::<Option<_>>()
                .map(Tree::List)
        }
        (Tree::Map(given), Tree::Map(stored))
            if given.len() == 1 && stored.len() == 1 && given[0].0 == stored[0].0 =>
        {
            let variant: BTreeMap<String, &RawValue> = serde_json::from_str(json.get()).ok()?;
            Some(Tree::Map(vec![(given[0].0.clone(), like(variant.into_values().next()?, &stored[0].1)?)]))
        }
        (Tree::Null | Tree::Map(_), _) => None,
        // The first element of a tuple, as a prefix.
        (_, Tree::List(stored)) => stored.first().and_then(|first| like(json, first)),
        (Tree::List(_), Tree::Bytes(_)) => serde_json::from_str(text).ok().map(Tree::Bytes),
        (_, Tree::Bytes(_)) => uuid_number(text).map(|id| Tree::Bytes(id.to_be_bytes().into())),
        (_, Tree::Map(_)) => match typed::<Wrapped>(stored) {
            Some(Wrapped::Number(_)) => tree(&Wrapped::number(&text)),
            Some(Wrapped::Time(_)) => tree(&Wrapped::time(&text)),
            Some(descending) => tree(&Wrapped::descending(&like(json, &descending.contents()?)?)),
            None => tree(&text.parse::<IpAddr>().ok().filter(|_| typed::<IpAddr>(stored).is_some())),
        },
        (Tree::List(_), _) => None,
        (_, Tree::F64(_)) => text.parse().ok().map(|number: f64| Tree::F64(number.to_bits())),
        (_, Tree::F32(_)) => text.parse().ok().map(|number: f32| Tree::F32(number.to_bits())),
        (_, Tree::Text(_)) => Some(Tree::Text(text.to_owned())),
        _ => None,
    };
    converted.or(Some(given))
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
    use crate::format::encoding::ordered;
    use crate::format::encoding::sorting::{ByNumber, ByTime, Descending};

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
            assert_eq!(like(serde_json::from_str(&text).unwrap(), &stored).as_ref(), Some(&stored), "{text}");
        }
    }
}
