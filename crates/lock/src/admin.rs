//! Operators' requests to the leader.

use std::time::Duration;

use netcore::{NodeId, ServerName};

use crate::error::{ReleaseError, ReplaceError, SetVotersError, Unavailable};
use crate::proto::{Outcome, Token};
use crate::raft::CHANGE_TIMEOUT;
use crate::route::Route;
use crate::status::Status;
use crate::voters::Voters;
use crate::wire::{Message, Reply};

impl Route {
    pub(crate) async fn status(&self, name: Option<&str>) -> Result<Status, Unavailable> {
        // An invalid name matches no lock.
        let name = name.map(|name| ServerName::new(name).unwrap_or_else(|_| crate::server_name()));
        match self.ask(&Message::Status { name }, WITHIN, ONCE).await? {
            (_, Reply::Status(status)) => Ok(status),
            (node, _) => Err(unexpected(&node, WITHIN)),
        }
    }

    pub(crate) async fn release(&self, name: &str, token: u64) -> Result<(), ReleaseError> {
        let release = Message::Release { name: ServerName::new(name)?, token: Token(token) };
        match self.ask(&release, WITHIN, WITHIN).await? {
            (_, Reply::Outcome(Outcome::Done)) => Ok(()),
            (_, Reply::Outcome(_)) => Err(ReleaseError::NotHeld { name: name.to_owned(), token }),
            (node, _) => Err(unexpected(&node, WITHIN).into()),
        }
    }

    pub(crate) async fn replace(&self, old: &NodeId, new: &NodeId) -> Result<(), ReplaceError> {
        let replace = Message::Replace { old: old.clone(), new: new.clone() };
        match self.ask(&replace, CHANGE_TIMEOUT, CHANGE_TIMEOUT).await? {
            (_, Reply::Outcome(_)) => Ok(()),
            (_, Reply::OtherVoters(voters)) => Err(ReplaceError::NoVoter { old: old.clone(), voters }),
            (_, Reply::Changing(target)) => Err(ReplaceError::InProgress { target }),
            (_, Reply::Failed(why)) => Err(ReplaceError::Refused { why }),
            (node, _) => Err(unexpected(&node, CHANGE_TIMEOUT).into()),
        }
    }

    pub(crate) async fn set_voters(&self, voters: &Voters) -> Result<(), SetVotersError> {
        match self
            .ask(&Message::SetVoters { voters: voters.ids().clone() }, CHANGE_TIMEOUT, CHANGE_TIMEOUT)
            .await?
        {
            (_, Reply::Outcome(_)) => Ok(()),
            (_, Reply::Changing(target)) => Err(SetVotersError::InProgress { target }),
            (_, Reply::CannotVote { node, why }) => Err(SetVotersError::CannotVote { node, why }),
            (_, Reply::Failed(why)) => Err(Unavailable { within: CHANGE_TIMEOUT, why }.into()),
            (node, _) => Err(unexpected(&node, CHANGE_TIMEOUT).into()),
        }
    }
}

fn unexpected(node: &NodeId, within: Duration) -> Unavailable {
    Unavailable { within, why: format!("`{node}` sent an unexpected reply") }
}

/// Less than the 5 s that the command line waits, which then shows what is wrong with the voters.
const WITHIN: Duration = Duration::from_secs(4);
/// The timeout for one voter, so that the others are also tried if the leader has just died.
const ONCE: Duration = Duration::from_secs(1);
