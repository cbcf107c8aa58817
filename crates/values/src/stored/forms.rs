//! Chooses the form of a stored value. Tools show the readable one, and serde reads all types in it.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::identity::Place;
use super::unknown::Unknown;
use super::{Tree, decode, decode_noting, reason};
use crate::cbor::{self, Form, Ignored, same_items};
use crate::erased::{AnyPair, Encodable, Pair, never_differs};
use crate::json::spellings;

/// Reads a value as its type, and writes it again in a form.
pub type Rewrite<'a> = dyn Fn(&[u8], Form) -> Result<(Bytes, Ignored), String> + 'a;
/// The same as a function.
pub type RewriteFn = fn(&[u8], Form) -> Result<(Bytes, Ignored), String>;

/// Encodes a value, and checks that it reads back. `newest` is the form to prefer. Call it in the scope of a system.
///
/// # Errors
///
/// The reason why it cannot be stored.
pub fn write<T: Serialize + DeserializeOwned>(value: &T, newest: Form) -> Result<Bytes, String> {
    write_pair(&mut Pair::new(value, never_differs), newest, rewrite::<T>)
}

fn write_pair(pair: &mut dyn AnyPair, newest: Form, rewrite: RewriteFn) -> Result<Bytes, String> {
    let bytes = sorted(pair.written(), newest)?;
    let read_back = cbor::decode_into(&bytes, pair.copy());
    let is_right = read_back.as_ref().is_ok_and(|ignored| {
        (is_certain(&bytes, newest, ignored) || is_confirmed(pair, &bytes, newest, ignored))
            && (!ignored.may_differ || cbor::check_pair(pair).is_ok())
    });
    let mut both = || Encoded {
        readable: unchanged_as(pair, Form::Readable),
        compact: unchanged_as(pair, Form::Compact),
    };
    let bytes = if is_right { bytes } else { both().choose(newest, &rewrite)? };
    if read_back.is_ok_and(|ignored| ignored.has_untagged)
        && let Some(marked) = cbor::marked_copy(pair, &bytes)
    {
        return Ok(marked.into());
    }
    Ok(bytes)
}

/// Whether the copy that was read from `bytes` is the original in their [witness] form.
fn is_confirmed(pair: &dyn AnyPair, bytes: &[u8], newest: Form, ignored: &Ignored) -> bool {
    let Some(form) = witness(bytes, newest, ignored) else { return false };
    let both =
        [pair.written(), pair.read()].map(|value| cbor::sorted_with_capacity(value, form, bytes.len()));
    matches!(both, [Ok(written), Ok(read)] if same_items(&written, &read))
}

/// Like [`write()`], with the fields of `old` that `T` does not know.
///
/// # Errors
///
/// Also if it is not clear where such a field belongs.
pub fn replace<T: Serialize + DeserializeOwned>(old: &[u8], new: &T, newest: Form) -> Result<Bytes, String> {
    replace_at(Place::State, old, new, newest)
}

/// Like [`replace`], for a value that is no whole state.
pub fn replace_at<T: Serialize + DeserializeOwned>(
    place: Place,
    old: &[u8],
    new: &T,
    newest: Form,
) -> Result<Bytes, String> {
    replace_pair(place, old, &mut Pair::new(new, never_differs), newest, rewrite::<T>)
}

fn replace_pair(
    place: Place,
    old: &[u8],
    new: &mut dyn AnyPair,
    newest: Form,
    rewrite: RewriteFn,
) -> Result<Bytes, String> {
    let ignored = cbor::decode_into(old, new.copy()).map_err(reason)?;
    let Some(unknown) = Unknown::of(old, &ignored, &rewrite)? else {
        return write_pair(new, newest, rewrite);
    };
    let changed = match unknown.form() {
        Form::Compact => write_pair(new, Form::Compact, rewrite)?,
        Form::Readable => unchanged_as(new, Form::Readable)?,
    };
    let full = unknown.carry_into(&changed, place)?.encode();
    cbor::decode_into(&full, new.copy()).map_err(reason)?;
    Ok(full)
}

/// The [`Rewrite`] of a `T`.
pub fn rewrite<T: Serialize + DeserializeOwned>(
    bytes: &[u8],
    form: Form,
) -> Result<(Bytes, Ignored), String> {
    let (value, ignored) = decode_noting::<T>(bytes)?;
    Ok((encode_as(&value, form)?, ignored))
}

/// Checks a value that a tool has written in CBOR, and of which its type has `ignored` this.
///
/// # Errors
///
/// It has two spellings of one key of a map, with different values.
pub fn check_spellings(given: &[u8], ignored: &Ignored, rewrite: &Rewrite<'_>) -> Result<(), String> {
    if !ignored.has_map_keys {
        return Ok(());
    }
    let rewritten = |cbor: &[u8]| rewrite(cbor, Form::Readable).ok().map(|(written, _)| written);
    let Some(written) = rewritten(given).filter(|written| !same_items(given, written)) else { return Ok(()) };
    let (Ok(given), Ok(written)) = (decode(given), decode(&written)) else { return Ok(()) };
    let rewrite = |trial: &Tree| decode(&rewritten(&[ignored.form.mark(), &trial.encode()].concat())?).ok();
    spellings::check(&given, &written, &[], &rewrite)
}

/// Equal values get equal bytes, so that a replay of a workflow writes what the first execution wrote.
pub fn encode_as<T: Serialize>(value: &T, form: Form) -> Result<Bytes, String> {
    sorted(value, form)
}

fn sorted(value: &dyn Encodable, form: Form) -> Result<Bytes, String> {
    cbor::sorted(value, form).map(Bytes::from).map_err(reason)
}

/// Fails if it would be read as another variant.
fn unchanged_as(pair: &mut dyn AnyPair, form: Form) -> Result<Bytes, String> {
    let bytes = sorted(pair.written(), form)?;
    cbor::check_encoding(pair, &bytes).map_err(reason)?;
    Ok(bytes)
}

/// Whether a value that was written in the form `newest`, and has been read back, needs no [choice](Encoded::choose).
pub fn is_certain(bytes: &[u8], newest: Form, ignored: &Ignored) -> bool {
    let is_same_in_both_forms = newest == Form::Readable && Form::of(bytes) == Form::Compact;
    ignored.fields.is_empty() && (is_same_in_both_forms || !ignored.is_partial) && !is_bloated(bytes)
}

/// The form in which to compare a value that is not [certain](is_certain) with the copy that was read back.
///
/// If both have the [same items](same_items) in it, the [choice](Encoded::choose) would be `bytes`. `None` if only the choice can decide.
pub fn witness(bytes: &[u8], newest: Form, ignored: &Ignored) -> Option<Form> {
    (ignored.fields.is_empty() && !is_bloated(bytes)).then_some(opposite(newest))
}

/// A list of ids has half the size in the compact form, and earlier releases have stored it so within the same limits.
pub fn is_bloated(bytes: &[u8]) -> bool {
    Form::of(bytes) == Form::Readable && bytes.len() > READABLE_BYTES_MAX
}

/// One value in both forms. A form that would give it another variant is an error.
#[derive(Debug)]
pub struct Encoded {
    /// Ids and addresses are texts in it.
    pub readable: Result<Bytes, String>,
    /// Any release reads it.
    pub compact: Result<Bytes, String>,
}

impl Encoded {
    /// The readable form if it is allowed, unless only the compact one gives the same value again.
    pub fn choose(self, newest: Form, rewrite: &Rewrite<'_>) -> Result<Bytes, String> {
        let Self { readable, compact } = self;
        let judged = |form| match form {
            Form::Readable => judge(&readable, &compact, form, rewrite),
            Form::Compact => judge(&compact, &readable, form, rewrite),
        };
        let preferred = if readable.as_deref().is_ok_and(is_bloated) { Form::Compact } else { newest };
        let (in_readable, in_compact) = match (preferred, judged(preferred)) {
            (_, Ok(Reads::Same(bytes))) => return Ok(bytes),
            (Form::Readable, in_readable) => (in_readable, judged(Form::Compact)),
            (Form::Compact, in_compact) => (judged(Form::Readable), in_compact),
        };
        match (newest, in_readable, in_compact) {
            (_, _, Ok(Reads::Same(bytes))) | (Form::Readable, Ok(Reads::Same(bytes)), _) => Ok(bytes),
            (Form::Compact, Ok(Reads::Same(_)), _) => Err(NEEDS_READABLE.to_owned()),
            // Its type changes what it reads in any form.
            (Form::Readable, Ok(Reads::Changed(bytes)), _) | (_, _, Ok(Reads::Changed(bytes))) => Ok(bytes),
            (_, Err(reason), _) | (Form::Compact, _, Err(reason)) => Err(reason),
        }
    }
}

/// Reads the encoding `own`, which has this form. A part that is read as another variant, or not at all, shows in the `other` one.
fn judge(
    own: &Result<Bytes, String>,
    other: &Result<Bytes, String>,
    form: Form,
    rewrite: &Rewrite<'_>,
) -> Result<Reads, String> {
    let own = own.clone()?;
    let is_same = match other.as_ref().map(|other| (other, rewrite(&own, opposite(form)))) {
        Ok((other, Ok((again, ignored)))) => {
            let is_same = same_items(&again, other);
            if is_same && ignored.fields.is_empty() {
                return Ok(Reads::Same(own));
            }
            is_same
        }
        Ok((_, Err(_))) => false,
        Err(_) => true,
    };
    let (again, ignored) = rewrite(&own, form)?;
    // The tag of a struct is written and not read too, but nothing is lost with it.
    if let Some(name) = ignored.fields.iter().find(|name| has_changed(name, &own, &again)) {
        return Err(format!("its type writes the field `{name}`, and does not read it"));
    }
    Ok(if is_same { Reads::Same(own) } else { Reads::Changed(own) })
}

fn opposite(form: Form) -> Form {
    if form == Form::Readable { Form::Compact } else { Form::Readable }
}

/// Whether the fields with this name have other values in `again`.
fn has_changed(name: &str, own: &[u8], again: &[u8]) -> bool {
    fn collect<'a>(name: &str, tree: &'a Tree, found: &mut Vec<&'a Tree>) {
        for (step, child) in tree.children() {
            if step == name { found.push(child) } else { collect(name, child, found) }
        }
    }
    let fields = |cbor| {
        let (tree, mut found) = (decode::<Tree>(cbor).ok()?, Vec::new());
        collect(name, &tree, &mut found);
        cbor::encode(&found).ok()
    };
    !same_items(own, again)
        && !fields(own).zip(fields(again)).is_some_and(|(own, again)| same_items(&own, &again))
}

enum Reads {
    Same(Bytes),
    Changed(Bytes),
}

const NEEDS_READABLE: &str =
    "it reads back only in the readable form, and another build has stored a field in the compact form";
/// The limit of a workflow's values.
const READABLE_BYTES_MAX: usize = 256 << 10;

#[cfg(test)]
mod laws;

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::net::IpAddr;

    use serde::Deserialize;
    use serde_json::json;

    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Origin {
        #[serde(alias = "address")]
        ip: IpAddr,
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Login {
        #[serde(flatten)]
        origin: Option<Origin>,
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(untagged)]
    enum NameOrId {
        Name(String),
        Id(uuid::Uuid),
    }

    fn form_of<T: Serialize + DeserializeOwned + PartialEq>(value: &T, newest: Form) -> Result<Form, String> {
        let bytes = write(value, newest)?;
        assert!(decode::<T>(&bytes)? == *value);
        Ok(Form::of(&bytes))
    }

    #[test]
    fn a_value_has_the_form_that_reads_back() {
        let (id, login) = (uuid::Uuid::max(), Login { origin: Some(Origin { ip: [10, 0, 0, 1].into() }) });
        assert_eq!(form_of(&login, Form::Readable), Ok(Form::Readable));
        assert_eq!(form_of(&login, Form::Compact), Err(NEEDS_READABLE.to_owned()));
        assert_eq!(
            [Form::Readable, Form::Compact].map(|newest| form_of(&id, newest)),
            [Ok(Form::Readable), Ok(Form::Compact)]
        );
        assert_eq!(form_of(&NameOrId::Id(id), Form::Readable), Ok(Form::Compact));
        assert_eq!(form_of(&vec![id; 10_000], Form::Readable), Ok(Form::Compact));
        assert_eq!(form_of(&json!({"text": 1}), Form::Readable), Ok(Form::Compact));
    }

    #[test]
    fn only_an_unread_field_that_loses_its_value_is_rejected() {
        fn reversed<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
            String::deserialize(deserializer).map(|text| text.chars().rev().collect())
        }
        #[derive(Serialize, Deserialize)]
        #[serde(tag = "type")]
        struct Grant {
            #[serde(deserialize_with = "reversed")]
            scopes: String,
            #[serde(skip_deserializing)]
            uses: u8,
        }
        let stored = |uses| write(&Grant { scopes: "rw".to_owned(), uses }, Form::Readable);
        assert!(stored(0).is_ok());
        assert!(stored(1).unwrap_err().contains("the field `uses`"));
    }

    #[test]
    fn unknown_fields_stay_in_their_form_under_ids() {
        #[derive(Serialize, Deserialize)]
        struct Old {
            count: u8,
        }
        #[derive(Debug, PartialEq, Serialize, Deserialize)]
        struct New {
            count: u8,
            owner: uuid::Uuid,
        }
        let id = uuid::Uuid::max();
        for form in [Form::Compact, Form::Readable] {
            let stored = write(&BTreeMap::from([(id, New { count: 1, owner: id })]), form).unwrap();
            let changed =
                replace(&stored, &BTreeMap::from([(id, Old { count: 2 })]), Form::Readable).unwrap();
            assert_eq!(Form::of(&changed), form);
            assert_eq!(decode(&changed), Ok(BTreeMap::from([(id, New { count: 2, owner: id })])));
        }
    }

    #[test]
    fn an_alias_replaces_its_old_name_and_keeps_the_unknown_fields_below_it() {
        #[derive(Serialize, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
        enum Plan {
            #[serde(alias = "Gold")]
            Premium,
        }
        #[derive(Serialize, Deserialize)]
        struct Card {
            #[serde(alias = "last4")]
            digits: u16,
        }
        #[derive(Serialize, Deserialize)]
        #[serde(tag = "type")]
        enum Method {
            Cards {
                #[serde(alias = "by_plan")]
                cards: BTreeMap<Plan, Card>,
            },
        }
        let old = json!({"type": "Cards", "by_plan": {"Gold": {"last4": 42, "brand": "x"}}, "last4": 9});
        let new = Method::Cards { cards: BTreeMap::from([(Plan::Premium, Card { digits: 42 })]) };
        let stored = replace(&write(&old, Form::Readable).unwrap(), &new, Form::Readable).unwrap();
        let wanted = json!({"type": "Cards", "cards": {"Premium": {"digits": 42, "brand": "x"}}, "last4": 9});
        assert_eq!(decode(&stored), Ok(wanted));
    }
}
