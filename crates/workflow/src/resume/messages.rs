//! Whether a repeated `start` or `send_to` takes effect. A key starts once, and a run that has ended takes no signal.

use std::collections::{BTreeMap, BTreeSet};

use super::names::exact;
use crate::format::journal::Entry;
use crate::format::mark::Receiver;
use crate::format::summary::Status;

/// A message to another run that a resume sends again.
pub(crate) struct Message {
    pub(super) entry: Entry,
    pub(super) is_undone: bool,
    /// The operator has named it in `repeat`.
    pub(super) is_chosen: bool,
}

impl Message {
    /// As `kind/key`. `None` if an old entry does not have all of it.
    pub(crate) fn run(&self) -> Option<&str> {
        match &self.entry.mark.receiver {
            Some(Receiver::Started(run) | Receiver::Signalled(run)) => Some(run),
            None => self.entry.target().filter(|text| !text.ends_with('…')),
        }
    }
}

/// The runs that must be deleted, so that their keys start again. `statuses` has those that exist. The error is a question.
pub(crate) fn runs_to_replace(
    messages: &[Message],
    statuses: &BTreeMap<String, Status>,
) -> Result<Vec<String>, String> {
    let mut replaced = BTreeSet::new();
    for message in messages {
        let Message { entry, is_undone, is_chosen } = message;
        let has_ended = match message.run() {
            Some(run) if replaced.contains(run) || !statuses.contains_key(run) => continue,
            Some(run) => statuses[run].has_ended(),
            None => false,
        };
        let exact = exact(entry);
        let (state, alternative) = match (&entry.mark.receiver, has_ended) {
            (Some(Receiver::Started(run)), true) if *is_undone || *is_chosen => {
                replaced.insert(run.as_str());
                continue;
            }
            (Some(Receiver::Started(_)), true) => {
                ("has run already", format!("`repeat {exact}` to replace that run"))
            }
            (Some(Receiver::Started(_)), false) => {
                ("has not ended", "cancel that run, and wait for its end".to_owned())
            }
            (Some(Receiver::Signalled(_)), true) => ("has ended", "resume that run first".to_owned()),
            (Some(Receiver::Signalled(_)), false) => continue,
            // An old entry does not say which of the two it is.
            (None, true) => ("has ended", "delete that run if this starts it".to_owned()),
            (None, false) if *is_chosen => continue,
            (None, false) => {
                ("starts only once", format!("delete that run; if it is a signal, give `repeat {exact}`"))
            }
        };
        return Err(format!(
            "`{}` would have no effect, because `{}` {state}: give `keep {exact}`, or {alternative}",
            entry.name,
            message.run().or(entry.target()).unwrap_or("its run")
        ));
    }
    if replaced.len() > REPLACED_MAX {
        return Err(format!(
            "it would replace more than {REPLACED_MAX} runs that it has started: delete those first"
        ));
    }
    Ok(replaced.into_iter().map(str::to_owned).collect())
}

/// Their deletions must fit into one turn.
const REPLACED_MAX: usize = 1_000;
