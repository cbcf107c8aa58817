//! All that a node needs to know about an attempt, as a text that its worker keeps.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};
use workflow::__worker::{Assignment, Offer};

use crate::problem::Problem;

/// It needs no signature, because its ticket is a random number that the run compares.
#[derive(Serialize, Deserialize)]
pub(super) struct Token {
    pub(super) offer: Offer,
    /// Without its input.
    pub(super) assignment: Assignment,
    /// Until this time of day no other trial begins on its worker.
    pub(super) alone_until_ms: Option<u64>,
    /// From then on `doctor` reports that it ignores its timeout.
    pub(super) overdue_at_ms: u64,
}

impl Token {
    pub(super) fn parse(text: &str, task: &str) -> Result<Self, Problem> {
        let bytes = text.strip_prefix(VERSION).and_then(|text| URL_SAFE_NO_PAD.decode(text).ok());
        let token = bytes.and_then(|bytes| postcard::from_bytes::<Self>(&bytes).ok());
        token
            .filter(|token| token.offer.is_for(task) && i64::try_from(token.assignment.first_value).is_ok())
            .ok_or_else(|| Problem::invalid_value("that is no token of this task"))
    }

    pub(super) fn to_text(&self) -> String {
        [VERSION, &URL_SAFE_NO_PAD.encode(postcard::to_allocvec(self).expect("its parts are messages"))]
            .concat()
    }
}

/// A task outlasts an upgrade of the nodes.
const VERSION: &str = "1.";
