//! The replies of a run's calls, as people read them in the terminal and on the page.
//!
//! A journal records `Result<Replies, Refused>` for a call or transaction, and a reply is often a `Result` too. The mark of an operation
//! already shows whether it was refused. The JSON output keeps the recorded value, because scripts depend on it.

use clusterluck::control::RunJournal;
use clusterluck::durable::Refused;
use serde_json::value::RawValue;

/// The journal without the `Ok` and `Err` around the replies of its calls. Numbers keep all their digits.
pub(crate) fn unwrapped(mut shown: RunJournal) -> RunJournal {
    for entry in shown.entries.iter_mut().filter(|entry| entry.sort == "transaction") {
        if let Some(reply) = entry.value.as_deref().and_then(reply) {
            entry.value = Some(reply);
        }
    }
    shown
}

/// A refusal keeps its position, unless it is that of the first call.
fn reply(recorded: &str) -> Option<String> {
    let reply = match result(recorded)? {
        Ok(reply) => result(reply.get()).and_then(Result::ok).unwrap_or(reply),
        Err(refusal) => match serde_json::from_str::<Refused<&RawValue>>(refusal.get()) {
            Ok(Refused { position: 0, reply, .. }) => {
                result(reply.get()).and_then(Result::err).unwrap_or(reply)
            }
            _ => refusal,
        },
    };
    Some(reply.get().to_owned())
}

fn result(json: &str) -> Option<Result<&RawValue, &RawValue>> {
    serde_json::from_str(json).ok()
}

#[cfg(test)]
mod tests {
    use clusterluck::control::OperationInfo;

    use super::*;

    fn shown(sort: &str, target: &str, recorded: &str) -> String {
        let mut entry = OperationInfo::default();
        entry.sort = sort.to_owned();
        entry.target = Some(target.to_owned());
        entry.value = Some(recorded.to_owned());
        let mut journal = RunJournal::default();
        journal.entries.push(entry);
        unwrapped(journal).entries.remove(0).value.unwrap()
    }

    #[test]
    fn a_call_shows_its_reply_or_its_error() {
        for (recorded, expected) in [
            (r#"{"Ok":true}"#, "true"),
            (r#"{"Ok":{"Ok":18446744073709551617}}"#, "18446744073709551617"),
            (r#"{"Ok":{"Ok":{"Err":1}}}"#, r#"{"Err":1}"#),
            (r#"{"Ok":{"Ok":1,"Err":2}}"#, r#"{"Ok":1,"Err":2}"#),
            (r#"{"Err":{"position":0,"reply":{"Err":"empty"}}}"#, r#""empty""#),
            (r#"{"Ok":"#, r#"{"Ok":"#),
        ] {
            assert_eq!(shown("transaction", "debit wallets/Doe, Jane", recorded), expected);
        }
    }

    #[test]
    fn a_transaction_shows_which_call_was_refused() {
        let recorded = r#"{"Err":{"position":1,"reply":{"Err":7}}}"#;
        let calls = "debit wallets/ada, debit wallets/bob";
        assert_eq!(shown("transaction", calls, recorded), r#"{"position":1,"reply":{"Err":7}}"#);
    }

    #[test]
    fn the_value_of_a_step_is_unchanged() {
        assert_eq!(shown("step", "", r#"{"Ok":1}"#), r#"{"Ok":1}"#);
    }
}
