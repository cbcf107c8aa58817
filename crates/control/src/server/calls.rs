//! Executes the commands that send JSON messages to gen_servers.

use std::time::Duration;

use genserver::JsonError;
use netkernel::{Executed, Net};

use crate::node::Operated;
use crate::node::commands::Run;
use crate::protocol::calls::{Call, CallKey, Cast, JsonMessage, MessageInfo, Messages};
use crate::protocol::failure::Failure;

impl JsonMessage {
    fn borrowed(&self) -> genserver::JsonMessage<'_> {
        genserver::JsonMessage { tag: &self.tag, version: self.version, text: &self.text }
    }
}

impl Run for Call {
    async fn run(self, node: &Operated) -> Result<String, Failure> {
        let (server, within) = (&self.message.server, Duration::from_millis(self.wait_ms));
        let reply = node.servers.call_json(server, self.message.borrowed(), within).await;
        reply.map_err(|error| node.failure(server, &error))
    }
}

impl Run for Cast {
    async fn run(self, node: &Operated) -> Result<(), Failure> {
        let server = &self.message.server;
        let cast = node.servers.cast_json(server, self.message.borrowed());
        cast.map_err(|error| node.failure(server, &error))
    }
}

impl Run for CallKey {
    async fn run(self, node: &Operated) -> Result<Option<String>, Failure> {
        if node.servers.messages(&self.message.server).is_ok() {
            return Ok(None);
        }
        match node.layers.iter().find_map(|layer| layer.call_key(&self)) {
            Some(reply) => reply.await.map(Some),
            None => Ok(None),
        }
    }
}

impl Run for Messages {
    async fn run(self, node: &Operated) -> Result<Vec<MessageInfo>, Failure> {
        let of_kind = || node.layers.iter().find_map(|layer| layer.messages(&self.server));
        let messages = node.servers.messages(&self.server).or_else(|error| of_kind().ok_or(error));
        let messages = messages.map_err(|error| node.failure(&self.server, &error))?;
        Ok(messages.into_iter().map(MessageInfo::from).collect())
    }
}

impl Operated {
    /// The error, with the suggested fix.
    fn failure(&self, server: &str, error: &JsonError) -> Failure {
        let on = self.kernel.local().id;
        let advice = match (error, error.executed()) {
            (JsonError::NoProc { .. }, _) => {
                format!(
                    ": `clusterluck servers --on {on}` lists them; to call a keyed or durable server, add --key"
                )
            }
            (JsonError::Unreadable { .. }, _) => {
                format!(": `clusterluck servers {server} --on {on}` lists its messages")
            }
            (JsonError::Call(_), Executed::No) => "; it was not executed".to_owned(),
            (JsonError::Call(_), Executed::Maybe) => "; check before you retry".to_owned(),
            _ => String::new(),
        };
        Failure::Failed { reason: format!("{error}{advice}") }
    }
}
