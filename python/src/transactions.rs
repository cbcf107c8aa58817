//! Transactions whose parts are known only at run time.

use clusterluck::durable::seams::foreign::ForeignWrite;
use clusterluck::durable::{Caller, DurableCall, Read, Refused, Transaction, Version, Write};
use clusterluck::genserver::{JsonCast, JsonFailure, JsonRequest};
use clusterluck::table::Json;
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use serde_json::json;

use crate::calls::Outcome;
use crate::serving::Answer;
use crate::store::{NULL, entry};

/// A verb, a kind and a key, a tag, a message or value in JSON, the classes of a value, and an expected version.
pub(crate) type Described = (String, (String, String), String, Option<String>, Option<String>, Option<u64>);

/// A list of calls has one type, so a part has a place for each type. Exactly one place has a call.
type Part = (Vec<DurableCall<Answer>>, Vec<DurableCall<()>>, Vec<DurableCall<Read<Json>>>, Vec<Write>);

pub(crate) fn part(
    caller: &Caller,
    (verb, (kind, key), tag, text, classes, expected): Described,
) -> PyResult<Part> {
    let (mut part, server) = (Part::default(), caller.kind::<()>(&kind).key(&key));
    let registers = caller.registers::<Json>(&kind);
    match (verb.as_str(), text) {
        ("call", Some(text)) => part.0.push(server.call_json(JsonRequest { tag, version: None, text })),
        ("cast", Some(text)) => {
            part.1.push(server.cast_json(JsonCast(JsonRequest { tag, version: None, text })))
        }
        ("get", None) => part.2.push(registers.read(&key)),
        ("put", text) => {
            let value = text.as_deref().map(str::parse::<Json>).transpose();
            let value = value.map_err(|error| PyValueError::new_err(error.to_string()))?;
            let write = value.map_or_else(
                || registers.remove(&key),
                |value| registers.set(&key, value).with_classes(classes),
            );
            part.3.push(expected.map(Version).into_iter().fold(write, Write::if_version));
        }
        _ => return Err(PyValueError::new_err(format!("`{verb}` is no part of a transaction"))),
    }
    Ok(part)
}

/// The result is `null` and the replies, or a position and its error. Each reply or error is JSON in a string.
pub(crate) async fn run(transaction: Transaction<Vec<Part>>, keys: Vec<String>) -> Outcome {
    let outcome = match transaction.await? {
        Ok(replies) => {
            let mut texts = Vec::new();
            for ((calls, casts, reads, writes), key) in replies.into_iter().zip(keys) {
                texts.extend(calls.into_iter().flatten());
                texts.extend(casts.iter().map(|()| NULL.to_owned()));
                texts.extend(reads.iter().map(|read| entry(&key, read)));
                texts.extend(writes.iter().map(Version::to_string));
            }
            json!([null, texts])
        }
        Err(Refused { position, reply: (call, _, _, write), .. }) => {
            let error = match call {
                Some(Ok(reply)) => reply,
                Some(Err(JsonFailure::Failed { reason })) => json!(reason).to_string(),
                // The server cannot read the message, which is no decision of its handler.
                Some(Err(failure)) => {
                    return Err(crate::calls::Failure::unsent(format!("part {position}: {failure}")));
                }
                None => json!(write.map(|Version(current)| current)).to_string(),
            };
            json!([position, [error]])
        }
    };
    Ok(outcome.to_string())
}
