//! The operator's transactions. They need none of the program's types, and no open store on this node.

use std::sync::Arc;
use std::time::Duration;

use control::server::Commands;
use control::{Atomically, Failure, KeyOperation, ResolvePrepared, TransactionOutcome, TransactionPart};
use durable::{Caller, DurableCall, Error, Read, Refused, Transaction, Value, Version, Write};
use genserver::{JsonCast, JsonFailure, JsonRequest, Wire};
use netkernel::Executed;
use serde::{Deserialize, Serialize};
use values::json::exact::check_verbatim;

use super::DurableLayer;
use super::names::{failure, invalid};

/// A list of calls has one type, so a part has a place for each type. Exactly one place has a call.
type Part = (Vec<DurableCall<Answer>>, Vec<DurableCall<()>>, Vec<DurableCall<Read<Json>>>, Vec<Write>);
type Answer = Result<String, JsonFailure>;

/// It is stored as `table::Json` is, whose feature may be off.
#[derive(Serialize, Deserialize)]
struct Json(String);

impl Wire for Json {
    const TAG: &'static str = "json";
}

impl DurableLayer {
    pub(super) fn add_transaction_commands(self: &Arc<Self>, commands: &mut Commands) {
        commands.add(self, Self::atomically);
        commands.add(self, |layer, ResolvePrepared { kind, key, commits }| async move {
            layer.service.caller().kind::<()>(&kind).resolve_prepared(key, commits).await.map_err(failure)
        });
    }

    async fn atomically(self: Arc<Self>, command: Atomically) -> Result<TransactionOutcome, Failure> {
        let (Atomically { parts, wait_ms, idempotency_key }, caller) = (command, self.service.caller());
        let parts = parts.into_iter().map(|one| part(&caller, one)).collect::<Result<Vec<_>, _>>()?;
        let transaction = caller.atomically(parts).timeout(Duration::from_millis(wait_ms));
        let transaction = idempotency_key.into_iter().fold(transaction, Transaction::idempotency_key);
        let mut outcome = TransactionOutcome::default();
        match transaction.await.map_err(|error| undecided(&error))? {
            Ok(replies) => {
                for (calls, casts, reads, writes) in replies {
                    outcome.replies.extend(calls.into_iter().flatten());
                    outcome.replies.extend(casts.iter().map(|()| NULL.to_owned()));
                    outcome.replies.extend(reads.iter().map(register));
                    outcome.replies.extend(writes.into_iter().map(version));
                }
            }
            Err(Refused { position, reply: (call, _, _, write), .. }) => {
                let error = call.map(error_of).or(write.map(version)).unwrap_or_else(|| NULL.to_owned());
                outcome.refusal = Some((position.try_into().map_err(invalid)?, error));
            }
        }
        Ok(outcome)
    }
}

fn part(caller: &Caller, TransactionPart { kind, key, operation }: TransactionPart) -> Result<Part, Failure> {
    let (mut part, registers) = (Part::default(), caller.registers::<Json>(&kind));
    match operation {
        KeyOperation::Message { tag, version, text, is_cast } => {
            let (server, request) = (caller.kind::<()>(&kind).key(key), JsonRequest { tag, version, text });
            if is_cast {
                part.1.push(server.cast_json(JsonCast(request)));
            } else {
                part.0.push(server.call_json(request));
            }
        }
        KeyOperation::Read => part.2.push(registers.read(&key)),
        KeyOperation::Write { value, if_version } => {
            value.as_deref().map(check_verbatim).transpose().map_err(invalid)?;
            let write = value.map_or_else(|| registers.remove(&key), |text| registers.set(&key, Json(text)));
            part.3.push(if_version.map(Version).into_iter().fold(write, Write::if_version));
        }
        _ => return Err(invalid("this node does not know an operation of the transaction")),
    }
    Ok(part)
}

fn register(read: &Read<Json>) -> String {
    format!(r#"{{"value":{},"version":{}}}"#, read.value().map_or(NULL, |Json(text)| text), read.version().0)
}

fn version(Version(number): Version) -> String {
    format!(r#"{{"version":{number}}}"#)
}

/// The contents of an `Err`, or the text of a failure.
fn error_of(answer: Answer) -> String {
    match answer {
        Ok(reply) => {
            let error = reply.strip_prefix(r#"{"Err":"#).and_then(|rest| rest.strip_suffix('}'));
            // A map may have further fields.
            error.filter(|error| check_verbatim(error).is_ok()).unwrap_or(&reply).to_owned()
        }
        Err(JsonFailure::Failed { reason }) => quoted(&reason),
        Err(failure) => quoted(&failure.to_string()),
    }
}

fn quoted(text: &str) -> String {
    Value::deserialize(serde::de::value::StrDeserializer::<serde::de::value::Error>::new(text))
        .expect("every text is a value")
        .to_string()
}

fn undecided(error: &Error) -> Failure {
    let outcome = match error.executed() {
        Executed::No => "nothing was committed",
        Executed::Maybe if *error == Error::IdempotencyKeyReused => "this transaction was not committed",
        Executed::Maybe => {
            "the transaction may have committed, and only an idempotency key makes a retry safe"
        }
        Executed::Yes => "the transaction has committed",
    };
    Failure::Failed { reason: format!("{error}; {outcome}") }
}

const NULL: &str = "null";
