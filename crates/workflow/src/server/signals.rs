//! The arrival of signals, also before the start, and the reports of messages that have no effect.

use std::time::Duration;

use durable::DurableCx;
use genserver::{Cx, Outcome};

use super::{Phase, Server, TIMER, definition, now_ms, own_key};
use crate::format::error::Error;
use crate::format::journal::{Entry, Sort, milliseconds};
use crate::format::summary::Warning;
use crate::format::wire::{Alarm, Signal};
use crate::replay::UNREAD_BYTES_MAX;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Sender {
    /// It gets the error, and can retry.
    Caller,
    /// Of a durable server or another run, which has committed.
    Turn,
}

impl Server {
    /// A rejection changes nothing.
    pub(super) async fn signal(
        &mut self,
        signal: Signal,
        sender: Sender,
        cx: &mut Cx<Self>,
    ) -> Result<(), Error> {
        let is_early = matches!(self.phase, Phase::Absent) && sender == Sender::Turn;
        if !is_early {
            self.check_open()?;
        }
        if matches!(self.phase, Phase::Scheduled(_)) {
            return Err(Error::invalid("a schedule takes no signals: send it to one of its runs"));
        }
        definition(cx).check_signal(&signal)?;
        let entry = Entry::arrived(Sort::Signal, signal.name, signal.value, now_ms(cx));
        let unread =
            self.running.as_ref().map(|running| running.execution.lock().replay.history().unread_bytes());
        let unread_bytes = self.unread_bytes.min(unread.unwrap_or(usize::MAX)) + entry.bytes();
        // The start copies the early ones.
        if unread_bytes > if sender == Sender::Caller || is_early { UNREAD_BYTES_MAX } else { SENT_BYTES_MAX }
        {
            return Err(Error::Backlog);
        }
        self.unread_bytes = unread_bytes;
        let seen = self.journal.len();
        if is_early && seen == 0 {
            cx.remind(TIMER, definition(cx).early_signals, Alarm::Expired);
        }
        self.change(cx, |mut turn| turn.append(entry));
        self.wake(seen, cx).await;
        Ok(())
    }

    /// The run starts.
    pub(super) async fn take_early_signals(&self, cx: &mut Cx<Self>) -> Vec<Entry> {
        if self.journal.is_empty() && self.checks.warning.is_none() {
            return Vec::new();
        }
        cx.cancel_reminder(TIMER);
        self.entries().await
    }

    /// Drops the signals that have waited long enough for the start. The key stays for as long as that is reported.
    pub(super) async fn expire_early_signals(&mut self, cx: &mut Cx<Self>) -> Outcome {
        let (signals, ttl) = (self.entries().await, definition(cx).early_signals);
        let Some(first) = signals.first() else { return self.remove_key(cx) };
        // The reminder was for the first, whatever the clock says.
        let now_ms = now_ms(cx).max(first.ended_ms.saturating_add(milliseconds(ttl)));
        let left_ms =
            |signal: &Entry| signal.ended_ms.saturating_add(milliseconds(ttl)).saturating_sub(now_ms);
        let (lost, kept) = signals.split_at(signals.iter().take_while(|signal| left_ms(signal) == 0).count());
        let reason = format!("the run has not started within {ttl:?} of the signal `{}`", first.name);
        self.lose_early_signals(lost.len() as u64, &reason, cx);
        self.unread_bytes = kept.iter().map(Entry::bytes).sum();
        let delay = kept.first().map_or(Warning::LIFE, |next| Duration::from_millis(left_ms(next)).min(ttl));
        cx.remind(TIMER, delay, Alarm::Expired);
        Outcome::Continue
    }

    pub(super) fn lose_early_signals(&mut self, count: u64, reason: &str, cx: &mut Cx<Self>) {
        self.journal.keep_last(self.journal.len() - count);
        let lost = if count == 1 { "a signal is".to_owned() } else { format!("{count} signals are") };
        self.report_loss(&format!("{lost} lost: {reason}"), count, cx);
    }

    /// A message from another server has no caller who could get the error.
    pub(super) fn report_rejection(&mut self, message: &str, error: &Error, cx: &mut Cx<Self>) {
        self.report_loss(&format!("{message} was rejected: {error}"), 1, cx);
        if matches!(self.phase, Phase::Absent) && self.journal.is_empty() && self.checks.warning.is_some() {
            cx.remind(TIMER, Warning::LIFE, Alarm::Expired);
        }
    }

    fn report_loss(&mut self, problem: &str, count: u64, cx: &mut Cx<Self>) {
        tracing::warn!(run = own_key(cx), problem, "a workflow has rejected a message");
        let definition = definition(cx);
        (0..count).for_each(|_| definition.statistics.series("message").end(None, Some("rejected")));
        self.warn(problem, cx);
    }
}

/// A signal that waits in the inbox holds up the ends of children, so only a run that is far behind lets it wait.
const SENT_BYTES_MAX: usize = 32 << 20;
