//! Proofs that a key lacks something: a message that is still on its way, or a receipt.

use std::time::Duration;

use keyed::Key;
use netkernel::BoxFuture;
use tokio::time::Instant;

use crate::client::Client;
use crate::client::address::{Durable, DurableAddr};
use crate::client::call::DurableCall;
use crate::error::Error;
use crate::format::wire::{Flush, MessagePlace, Operation};

/// A call to a key that may not exist yet.
pub trait AbsenceCall<R> {
    /// Repeats a call whose reply `is_absent`, until no committed message with one of these tags is on its way to the key.
    ///
    /// Such a reply must have no effect, and leave its idempotency key unused. Only then are the other shards asked.
    fn confirming_absence(
        self,
        tags: &'static [&'static str],
        is_absent: fn(&R) -> bool,
    ) -> BoxFuture<'static, Result<R, Error>>;
}

impl<R: 'static> AbsenceCall<R> for DurableCall<R> {
    fn confirming_absence(
        self,
        tags: &'static [&'static str],
        is_absent: fn(&R) -> bool,
    ) -> BoxFuture<'static, Result<R, Error>> {
        let deadline = self.client.deadline(self.timeout);
        Box::pin(async move {
            let mut pause = PAUSE_MIN;
            loop {
                if let Some(reply) = Some(self.copy_until(deadline).await?).filter(|reply| !is_absent(reply))
                {
                    return Ok(reply);
                }
                let (key, _) = self.message.as_ref().map_err(Error::clone)?;
                if !Box::pin(has_message(&self.client, key, tags, deadline)).await? {
                    // It may have been handled since the last reply.
                    return self.copy_until(deadline).await;
                }
                if Instant::now() + 2 * pause >= deadline {
                    return Err(Error::unavailable(format_args!(
                        "an earlier message to `{key}` has not been handled yet"
                    )));
                }
                tokio::time::sleep(pause).await;
                pause = PAUSE_MAX.min(2 * pause);
            }
        })
    }
}

/// Asks a key about its receipts.
pub trait AbsenceAddr {
    /// Whether this idempotency key is unused.
    fn lacks_receipt(
        &self,
        idempotency_key: &str,
        timeout: Duration,
    ) -> impl Future<Output = Result<bool, Error>> + Send;
}

impl<S> AbsenceAddr for DurableAddr<S> {
    async fn lacks_receipt(&self, idempotency_key: &str, timeout: Duration) -> Result<bool, Error> {
        let Some(key) = self.key() else { return Ok(true) };
        let question = Operation::HasReceipt { key: key.clone(), name: idempotency_key.to_owned() };
        Ok(!self.client.ask_within::<bool>(key, &question, Some(timeout)).await?)
    }
}

/// Waits for the messages to the keys of a kind.
pub trait AbsenceDurable {
    /// Waits until the keys of this kind have handled the messages with these tags that are committed now.
    fn flush_messages(&self, tags: &[&str]) -> impl Future<Output = Result<(), Error>> + Send;

    /// Whether nothing is left after this many passes of a deletion. Otherwise it pauses before the next pass, or fails after the last.
    fn is_erased(&self, prefix: &str, passes: u32) -> impl Future<Output = Result<bool, Error>> + Send;
}

impl<S> AbsenceDurable for Durable<S> {
    async fn flush_messages(&self, tags: &[&str]) -> Result<(), Error> {
        let (client, kind) = self.parts();
        let deadline = client.deadline(None);
        for place in [MessagePlace::Outbox, MessagePlace::Inbox] {
            let tags = tags.iter().copied().map(str::to_owned).collect();
            client
                .ask_all::<()>(&Operation::Flush(Flush { kind: kind.to_owned(), tags, place }), deadline)
                .await?;
        }
        Ok(())
    }

    async fn is_erased(&self, prefix: &str, passes: u32) -> Result<bool, Error> {
        self.check_erased(prefix, passes).await
    }
}

/// It searches in the direction in which a message travels, so that none slips between two reads.
async fn has_message(client: &Client, key: &Key, tags: &[&str], deadline: Instant) -> Result<bool, Error> {
    let tags = Vec::from_iter(tags.iter().copied().map(str::to_owned));
    let search = |place| Operation::HasMessage { to: key.clone(), tags: tags.clone(), place };
    let outboxes = client.ask_all::<bool>(&search(MessagePlace::Outbox), deadline).await?;
    if outboxes.iter().any(|(_, has_message)| *has_message) {
        return Ok(true);
    }
    let timeout = deadline.saturating_duration_since(Instant::now());
    client.ask_within(key, &search(MessagePlace::Inbox), Some(timeout)).await
}

/// A message usually needs one commit.
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(200);
