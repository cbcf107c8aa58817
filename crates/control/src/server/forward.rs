//! Forwards commands to other members, so that an operator needs to reach only one node.

use std::time::Duration;

use netkernel::{Executed, Net, NodeId};

use crate::client::{ClientError, ask_encoded};
use crate::node::commands::Run;
use crate::node::{Operated, REPLICAS, member};
use crate::protocol::failure::Failure;
use crate::protocol::forward::{Pass, Recipient};
use crate::protocol::{Command, Request, VERSION};

impl Run for Pass {
    async fn run(self, node: &Operated) -> Result<Vec<u8>, Failure> {
        if self.command == Self::NAME {
            return Err(Failure::Invalid { reason: "a command is forwarded only once".to_owned() });
        }
        let to = node.recipient(&self.to)?;
        let request = Request { version: VERSION, command: self.command, arguments: self.arguments };
        let within = Duration::from_millis(self.wait_ms);
        let answer = ask_encoded(&node.kernel, &to, Self::NAME, &request, within).await;
        answer.map_err(|error| forward_failure(&to, error))
    }
}

impl Operated {
    fn recipient(&self, to: &Recipient) -> Result<NodeId, Failure> {
        let local = self.kernel.local().id;
        match to {
            Recipient::Node(id) if *id == local.as_str() => Ok(local),
            Recipient::Node(id) => Ok(member(&self.gossip.view(), id)?.id.clone()),
            Recipient::Holder(key) => {
                let view = self.view()?;
                let mut holders = view.preference(key, REPLICAS as usize).peekable();
                let owner = holders.peek().map(|owner| owner.member);
                let holder = holders.find(|holder| holder.up).map(|holder| holder.member).or(owner);
                let nobody = || Failure::Failed { reason: "no member of this ring owns keys".to_owned() };
                Ok(holder.ok_or_else(nobody)?.id.clone())
            }
        }
    }
}

/// The other member's error, or the reason why it did not answer. An error about that member must name it.
pub(crate) fn forward_failure(to: &NodeId, error: ClientError) -> Failure {
    let reason = match error {
        ClientError::Failure(Failure::UnknownCommand { command, release, .. }) => format!(
            "`{to}` (clusterluck {release}) does not know the command `{command}`: it is older than this node; upgrade it"
        ),
        ClientError::Failure(failure) => return failure,
        ClientError::Call { source, .. } => {
            let done = match source.executed() {
                Executed::No => "the command was not sent",
                _ => "check before you retry",
            };
            format!("no answer from `{to}`: {source}; {done}")
        }
        other => other.to_string(),
    };
    Failure::Failed { reason }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_lacks_the_command_is_said_to_be_older() {
        let (command, release) = ("call".to_owned(), "0.0.9".to_owned());
        let unknown = Failure::UnknownCommand { command, release, known: Vec::new() };
        let told = forward_failure(&NodeId::new("old").unwrap(), unknown.into());
        assert_eq!(
            told.to_string(),
            "`old` (clusterluck 0.0.9) does not know the command `call`: it is older than this node; upgrade it"
        );
    }
}
