//! All that a node needs to know about an attempt, as a text that its worker keeps.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};
use workflow::__worker::{Assignment, Details, Offer};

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
    #[serde(skip)]
    pub(super) abandoned_at_ms: Option<u64>,
}

/// It follows the token.
type Trailer = (Option<Details>, Option<u64>);

impl Token {
    pub(super) fn parse(text: &str, task: &str) -> Result<Self, Problem> {
        let bytes = text.strip_prefix(VERSION).and_then(|text| URL_SAFE_NO_PAD.decode(text).ok());
        let token = bytes.and_then(|bytes| Self::decode(&bytes));
        token
            .filter(|token| token.offer.is_for(task) && i64::try_from(token.assignment.first_value).is_ok())
            .ok_or_else(|| Problem::invalid_value("that is no token of this task"))
    }

    /// This much time does not count towards its timeout.
    pub(super) fn postpone(&mut self, ms: u64) {
        self.overdue_at_ms = self.overdue_at_ms.saturating_add(ms);
        self.abandoned_at_ms = self.abandoned_at_ms.map(|at_ms| at_ms.saturating_add(ms));
    }

    /// The first token among the strings of a text that need not be valid JSON.
    pub(super) fn find(text: &str, task: &str) -> Option<Self> {
        text.split('"').filter(|part| part.starts_with(VERSION)).find_map(|part| Self::parse(part, task).ok())
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (mut token, trailer) = postcard::take_from_bytes::<Self>(bytes).ok()?;
        if !trailer.is_empty() {
            (token.assignment.details, token.abandoned_at_ms) =
                postcard::from_bytes::<Trailer>(trailer).ok()?;
        }
        Some(token)
    }

    pub(super) fn to_text(&self) -> String {
        let trailer: Trailer = (self.assignment.details, self.abandoned_at_ms);
        let bytes = postcard::to_vec(&(self, trailer)).expect("its parts are messages");
        [VERSION, &URL_SAFE_NO_PAD.encode(bytes)].concat()
    }
}

/// A task outlasts an upgrade of the nodes.
const VERSION: &str = "1.";
