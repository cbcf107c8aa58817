//! Judges what was read. It compares the trees of serde_json, so it shares no code with the codecs under test.

use serde_json::{Value, json};

use super::places::{Place, Trip};

/// How a value that was read relates to the one that was sent, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Likeness {
    /// `None` equals an absent field.
    Equal,
    /// An `f64` has become the `f32` that is printed with the same digits.
    SameDigits,
    /// The reader's type lacks a field that has a value.
    Partial,
    Changed,
}

/// How the value has arrived, or `None` if it was clearly rejected. An error is a broken promise.
pub(super) fn judge(trip: &Trip) -> Result<Option<Likeness>, &'static str> {
    let likeness = match &trip.read {
        Ok(read) => Some(compare(&trip.sent, read)),
        Err(error) if blames_a_type(error) => None,
        Err(_) => return Err("the error does not blame a type"),
    };
    let is_kept = |stored: &Result<Value, String>| match likeness {
        Some(Likeness::SameDigits) => *stored == trip.read,
        _ => stored.as_ref() == Ok(&trip.sent),
    };
    match likeness {
        Some(Likeness::Changed) => Err("the value has changed"),
        Some(Likeness::Partial) if !may_be_read_in_part(trip.place) => Err("a field is dropped"),
        _ if !trip.rolled_back.iter().all(is_kept) => Err("the stored value has changed"),
        _ => Ok(likeness),
    }
}

pub(super) fn blames_a_type(error: &str) -> bool {
    CLEAR_ERRORS.iter().any(|words| error.contains(words))
}

pub(super) fn compare(sent: &Value, read: &Value) -> Likeness {
    let parts: Vec<_> = match (sent, read) {
        _ if sent == read => return Likeness::Equal,
        (Value::Array(sent), Value::Array(read)) if sent.len() == read.len() => {
            sent.iter().zip(read).map(|(sent, read)| compare(sent, read)).collect()
        }
        (Value::Object(written), Value::Object(known)) => {
            let field = |name: &String| match known.get(name) {
                Some(value) => compare(&sent[name], value),
                None if sent[name].is_null() => Likeness::Equal,
                None => Likeness::Partial,
            };
            written.keys().chain(known.keys()).map(field).collect()
        }
        _ if with_same_digits(sent).is_some_and(|short| json!(short) == *read) => {
            return Likeness::SameDigits;
        }
        _ => return Likeness::Changed,
    };
    parts.into_iter().max().unwrap_or(Likeness::Equal)
}

fn with_same_digits(sent: &Value) -> Option<f32> {
    let long = sent.as_f64().filter(|_| sent.is_f64())?;
    Some(long as f32).filter(|short| short.to_string() == long.to_string())
}

/// The guide allows that for a reply, and for a value that stays stored in full.
fn may_be_read_in_part(place: Place) -> bool {
    use Place::*;
    matches!(place, PlainReply | Reply | TransactionReply | Receipt)
        || matches!(place, State | Row | Register | Event | Input | Signal | Step | RunResult)
}

/// A timeout, a panic or a missing value has none of these.
const CLEAR_ERRORS: &[&str] = &[
    "is written as",
    "does not fit",
    "cannot be read",
    "which this build does not know",
    "have different schemas",
    "type of key",
    "type of its keys",
    "is no `",
];

fn trip(place: Place, sent: Value, read: Result<Value, &str>) -> Trip {
    Trip { place, sent, read: read.map_err(str::to_owned), rolled_back: None }
}

#[tier::slow]
#[test]
fn a_changed_value_is_found() {
    for (sent, read) in [
        (json!(450), json!(900)),
        (json!(u64::MAX), json!(-1)),
        (json!(u64::MAX), json!(u64::MAX - 1)),
        (json!(52.520_006_6), json!(52.520_006_6_f64 as f32)),
        (json!([{ "from": 1, "to": 2 }]), json!([{ "from": 2, "to": 1 }])),
        (json!({ "to": 2 }), json!({ "target": 2 })),
        (json!({ "tip": 2 }), json!({ "tip": null })),
        (json!({ "to": 2 }), json!({ "to": 2, "fee": 0 })),
        (json!("Due"), json!("Paid")),
        (json!([1, 2, 3]), json!([1, 2])),
    ] {
        assert_eq!(judge(&trip(Place::State, sent.clone(), Ok(sent.clone()))), Ok(Some(Likeness::Equal)));
        assert_eq!(judge(&trip(Place::State, sent, Ok(read))), Err("the value has changed"));
    }
}

#[tier::slow]
#[test]
fn a_dropped_or_erased_field_is_found() {
    let partial = |place| trip(place, json!({ "to": 1, "fee": 2 }), Ok(json!({ "to": 1 })));
    assert_eq!(judge(&partial(Place::Call)), Err("a field is dropped"));
    for stored in [Ok(json!({ "to": 1, "fee": null })), Err("it cannot be read".to_owned())] {
        let erased = Trip { rolled_back: Some(stored), ..partial(Place::Register) };
        assert_eq!(judge(&erased), Err("the stored value has changed"));
    }
}

#[tier::slow]
#[test]
fn a_loss_or_an_unclear_error_is_found() {
    for error in ["it is lost", "it hangs", "the outcome is unknown: timed out"] {
        assert_eq!(judge(&trip(Place::Call, json!(1), Err(error))), Err("the error does not blame a type"));
    }
}
