//! Reads the stored state of a run for an export, which may have no node to decode its addresses.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::phase::Phase;
use crate::format::error::Error;
use crate::format::failure::Failure;
use crate::format::payload::Payload;
use crate::format::summary::Status;

/// The parts of a [`Summary`](crate::Summary) that an export has.
#[derive(Debug)]
pub struct ExportedRun {
    /// Its status.
    pub status: Status,
    /// Its label.
    pub label: Option<String>,
    /// When it was started, in milliseconds since 1970.
    pub started_ms: u64,
    /// When it ended, and with what.
    pub ending: Option<(u64, Result<Payload, Failure>)>,
    /// Its view.
    pub view: Option<Payload>,
}

/// These four have some of the fields of [`Server`](super::Server) and its parts.
#[derive(Deserialize)]
struct Stored {
    phase: Phase,
    started_ms: u64,
    label: Option<(String, u64)>,
    pending: BTreeMap<String, Operation>,
    #[serde(default)]
    extras: Extras,
}

#[derive(Deserialize)]
struct Operation {
    failures: u32,
}

#[derive(Default, Deserialize)]
struct Extras {
    spill: Option<Spill>,
    view: Option<Payload>,
}

#[derive(Deserialize)]
struct Spill {
    is_failing: bool,
}

impl ExportedRun {
    /// Decodes a state in CBOR. `None` if the key has no run, for example because that has expired.
    ///
    /// # Errors
    ///
    /// [`Error::Unreadable`]
    pub fn decode(state: &[u8]) -> Result<Option<Self>, Error> {
        let Stored { phase, started_ms, label, pending, extras } =
            values::stored::decode(state).map_err(|reason| Error::Unreadable { reason })?;
        let is_failing = match extras.spill {
            Some(spill) => spill.is_failing,
            None => pending.values().any(|operation| operation.failures > 0),
        };
        let Some(status) = phase.status(|| is_failing) else { return Ok(None) };
        let ending = if let Phase::Ended { at_ms, outcome } = phase { Some((at_ms, outcome)) } else { None };
        Ok(Some(Self { status, label: label.map(|(label, _)| label), started_ms, ending, view: extras.view }))
    }
}

/// Whether the row of a state is that of a run or a schedule. An unreadable one counts as that.
pub(crate) fn has_run(row: &[u8]) -> bool {
    let state = durable::seams::export::State::decode(row);
    !state.is_ok_and(|state| matches!(ExportedRun::decode(&state.cbor), Ok(None)))
}
