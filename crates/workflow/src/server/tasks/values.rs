//! The values that pass between a run and a worker during an attempt: progress, the checkpoint, and the parts of a large input.

use bytes::Bytes;
use durable::Value;
use genserver::{Cx, HandleCall, Outcome, ReplyTo};

use crate::format::features::Features;
use crate::format::journal::{Id, Progress};
use crate::format::payload::Payload;
use crate::format::task::{Details, Offer, ReadTaskValue, TaskValue};
use crate::server::Server;

impl Server {
    pub(super) fn details(&self, offer: &Offer) -> Details {
        let Some(record) = self.current(offer).and_then(|pending| pending.attempts.record.as_ref()) else {
            return Details::default();
        };
        let input = record.large_input.and_then(|id| self.extras.large.input(id));
        Details {
            input_parts: input.map_or(0, durable::Log::len),
            has_checkpoint: record.has_checkpoint,
            abandon_after: record.limits.abandon_after,
        }
    }

    /// Stores those of the values that are new. `first` is the number of the first of them.
    pub(super) async fn store_progress(
        &mut self,
        id: &Id,
        first: u64,
        values: &[Payload],
        cx: &mut Cx<Self>,
    ) {
        let stored = self.pending[&id.name].attempts.emitted.saturating_sub(first);
        let mut last = None;
        for value in values.iter().skip(usize::try_from(stored).unwrap_or(usize::MAX)) {
            // The worker has checked both.
            if let (Ok(()), Ok(decoded)) = (value.check(), Value::copy_of(value.as_bytes())) {
                self.emit(Progress::Value(id.name.clone(), decoded));
                last = Some(value);
            }
        }
        let Some(last) = last else { return };
        // The log of progress cannot serve for that, because other operations may push the value out.
        let has_checkpoint = Features::of(cx).fleets;
        if has_checkpoint {
            self.extras
                .checkpoints
                .get_or_insert_default()
                .insert_trusted(id.name.clone(), last.clone())
                .await;
        }
        self.change(cx, |mut turn| {
            let pending = turn.pending(id);
            pending.has_progress = true;
            pending.attempts.is_discarded = false;
            pending.attempts.emitted = first.saturating_add(values.len() as u64);
            if has_checkpoint {
                pending.attempts.record.get_or_insert_default().has_checkpoint = true;
            }
        });
    }

    /// Drops the checkpoints and the large values that no pending task needs any more.
    pub(in crate::server) fn drop_task_values(&mut self) {
        let mut records = self.pending.values().filter_map(|pending| pending.attempts.record.as_ref());
        self.extras.checkpoints.take_if(|_| !records.any(|record| record.has_checkpoint));
        self.extras.large.retain_values_of(&self.pending);
    }

    async fn read_task_value(&self, offer: &Offer, value: TaskValue) -> Option<Bytes> {
        let record = self.current(offer)?.attempts.record.as_ref()?;
        match value {
            TaskValue::InputPart(number) => self.extras.large.input(record.large_input?)?.get(number).await,
            TaskValue::Checkpoint => self.extras.checkpoints.as_ref()?.get(&offer.operation).await?.part(0),
        }
    }
}

impl HandleCall<ReadTaskValue> for Server {
    async fn call(
        &mut self,
        ReadTaskValue { offer, value }: ReadTaskValue,
        reply: ReplyTo<Option<Bytes>>,
        cx: &mut Cx<Self>,
    ) -> Outcome {
        self.recognise(&offer, cx).await;
        reply.send(self.read_task_value(&offer, value).await)
    }
}
