//! The other side of a request: a replica that a coordinator reads from or writes to.

use netcore::NodeId;

use super::machine::Machine;
use super::messages::{Message, Page};
use super::pages::arrived;
use super::placement::Holding;
use super::ports::{Action, Notice, Select};
use super::storing::{STEP_BYTES, Step};

impl<R> Machine<R> {
    /// A coordinator reads from this replica.
    pub(super) fn read_for(
        &mut self,
        from: NodeId,
        request: u64,
        holding: Holding,
        what: &Select,
        fence: Option<u64>,
    ) {
        if let (Select::Key(key), Some(token)) = (what, fence) {
            let bytes = STEP_BYTES + key.as_bytes().len();
            if !self.has_room(bytes) {
                return self.send(&from, Message::Refused { request });
            }
            self.waiting_bytes += bytes;
            let step = Step::Fence { from, request, holding, key: key.clone(), token };
            return self.waiting.push((key.partition(), step));
        }
        let is_usable = self.agrees(what.partition(), holding) && self.knows_ttls(what.partition());
        let replica =
            self.replicas.get(&what.partition()).filter(|replica| is_usable && replica.answers_reads());
        let message = match replica {
            Some(replica) => {
                Message::Found { request, page: replica.container.page(what, self.limits, self.now_ms()) }
            }
            None => Message::Refused { request },
        };
        self.send(&from, message);
    }

    /// A coordinator replicates a write to this replica.
    pub(super) fn store_for(&mut self, from: NodeId, request: u64, holding: Holding, page: Page) {
        let Page { now_ms, clock, records, .. } = page;
        let Some(partition) = records.first().map(|(key, _)| key.partition()) else { return };
        let bytes: usize =
            records.iter().map(|(key, record)| STEP_BYTES + key.as_bytes().len() + record.len()).sum();
        if !self.has_room(bytes) {
            return self.send(&from, Message::Refused { request });
        }
        match arrived(records, &clock, now_ms, self.now_ms()) {
            Ok(records) if !self.can_time(&records) => self.send(&from, Message::Refused { request }),
            Ok(records) if records.iter().all(|(key, _)| key.partition() == partition) => {
                self.waiting_bytes += bytes;
                self.waiting.push((partition, Step::Merge { from, request, holding, records }));
            }
            _ => self.actions.push(Action::Notice(Notice::Malformed { from })),
        }
    }
}
