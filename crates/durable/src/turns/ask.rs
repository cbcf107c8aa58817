//! The turn of a call that another key has sent as a message. It takes effect as in a transaction, but locks nothing.

use std::time::Duration;

use bytes::Bytes;
use genserver::signature::SignReply;
use genserver::trace;
use shards::Broken;

use super::key::Active;
use super::part::ready_reply;
use super::turn::Cause;
use crate::books::items::Item;
use crate::error::Error;
use crate::format::signed;
use crate::format::wire::{Answered, Ask, AskTrailer, Message, TURN_BYTES_MAX, tagged, untagged};
use crate::messages::calls;

impl Ask {
    pub(super) fn of(item: &Item) -> Option<Self> {
        untagged(&item.scheduled.message)
    }

    fn answer(&self, reply: Result<Bytes, Error>) -> Message {
        Message { to: self.from.clone(), message: tagged(&Answered { ticket: self.ticket, reply }) }
    }
}

impl Active {
    /// The server is loaded. Whatever happens, the call leaves the inbox, and its sender gets an answer.
    pub(super) async fn run_ask(&mut self, item: &Item, ask: &Ask) -> Result<(), Broken> {
        if !calls::begin(&self.leader, item, ask) {
            return Ok(());
        }
        let trailer = postcard::from_bytes::<(Ask, AskTrailer)>(&item.scheduled.message.body);
        let signatures = trailer.map_or_default(|(_, trailer)| trailer.signatures);
        let staged = self.leader.node.check_type(&self.key, ask.declared.as_deref()).and_then(|()| {
            let server = self.server_for(&ask.message)?;
            let stage = || {
                server.stage_call(
                    &genserver::Callers::default(),
                    &ask.message,
                    &signatures,
                    SignReply::Always,
                    TURN_TIMEOUT,
                )
            };
            Ok(trace::decode(&ask.trace).within(stage)?)
        });
        let reply = match staged {
            Ok(reply) => reply,
            Err(error) => return self.answer_ask(item, ask, Err(error)).await,
        };
        let changes = self.run_handler(false, TURN_TIMEOUT).await;
        let mut earlier = self.ready_answers().await;
        let reply = ready_reply(Some(reply), &signatures.reply).await;
        let reply = reply.and_then(|(reply, signature)| match reply.len() {
            0..=REPLY_BYTES_MAX => Ok(signed::frame(reply, &signature)),
            bytes => Err(Error::TooLarge { bytes, max: REPLY_BYTES_MAX }),
        });
        let error = match (changes, reply) {
            (changes, Ok(reply)) if ask.refusals.include(&reply) => {
                match changes {
                    Ok(changes) if changes.has_no_effect() => {
                        self.continue_after(changes.state, None);
                        self.answer(earlier).await?;
                        self.undo_skipped_fields().await;
                    }
                    _ => self.unload(earlier),
                }
                return self.answer_ask(item, ask, Ok(reply)).await;
            }
            (Ok(mut changes), Ok(reply)) => {
                changes.unlimited.insert(changes.messages.len());
                changes.messages.push(ask.answer(Ok(reply)));
                match self.commit(changes, Cause::Due(item), &mut earlier).await? {
                    Ok(()) => return Ok(()),
                    Err(failure) => failure.error(),
                }
            }
            (Err(error), _) | (_, Err(error)) => error,
        };
        self.roll_back(earlier, None, &error);
        self.answer_ask(item, ask, Err(error)).await
    }

    /// Answers a call that can get no turn.
    pub(super) async fn reject_ask(&mut self, item: &Item, ask: &Ask, error: Error) -> Result<(), Broken> {
        if !calls::begin(&self.leader, item, ask) {
            return Ok(());
        }
        self.answer_ask(item, ask, Err(error)).await
    }

    /// Answers a call that has changed nothing.
    async fn answer_ask(
        &mut self,
        item: &Item,
        ask: &Ask,
        reply: Result<Bytes, Error>,
    ) -> Result<(), Broken> {
        self.end_without_turn(item, vec![ask.answer(reply)]).await
    }
}

/// As long as a workflow's transaction may take.
const TURN_TIMEOUT: Duration = Duration::from_secs(10);
/// The sender stores it in a turn of its own.
const REPLY_BYTES_MAX: usize = TURN_BYTES_MAX / 4;
