//! Tells a reader whether the shard still has all that an earlier leader has shown it. See [`terms`](crate::format::rows::terms).

use netkernel::host;
use shards::{Broken, encode};

use super::Leader;
use crate::format::rows::terms::{TermId, term};

/// What a leader knows about a reader.
#[derive(Clone, Copy)]
pub(crate) struct Witnessed {
    /// The reader has seen writes that may be lost.
    pub(crate) is_lost: bool,
    /// It follows each answer that passes the gate. `None` while release 0.1.6 may still lead.
    pub(crate) term: Option<TermId>,
}

impl Leader {
    /// Checks the term in a reader's request, and stores this one.
    pub(crate) async fn witness(&self, seen: Option<TermId>) -> Result<Witnessed, Broken> {
        if self.version()? < TERMS_VERSION {
            return Ok(Witnessed { is_lost: false, term: None });
        }
        let own = self.view().term_id();
        self.store_term(own);
        let is_lost = match seen.filter(|seen| *seen != own) {
            Some(seen) => {
                self.get(&term(seen)).await?.is_none_or(|generation| self.term.is_recovered_since(generation))
            }
            None => false,
        };
        if is_lost {
            host::reached("a reader has seen writes that are lost");
        }
        Ok(Witnessed { is_lost, term: Some(own) })
    }

    fn store_term(&self, id: TermId) {
        let state = &mut *self.state();
        if state.stored_term.replace(id).is_none() {
            self.submit(state, vec![(term(id), Some(encode(&self.term.generation)))], []);
        }
    }
}

const TERMS_VERSION: u32 = 6;
