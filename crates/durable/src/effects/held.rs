//! Keeps the effects of a running turn, and counts them against its [budget](crate::budget).

use std::collections::BTreeMap;

use bytes::Bytes;

use super::Effect;
use crate::budget::{cost, free, spend};
use crate::format::registers::without_names;
use crate::format::rows::reminders::Scheduled;
use crate::format::wire::Message;

/// The effects of a running turn, which count by the least that they store.
#[derive(Default)]
pub(crate) struct HeldEffects {
    /// The last effect for each name.
    reminders: BTreeMap<String, Option<Scheduled>>,
    others: Vec<Effect>,
}

impl HeldEffects {
    pub(crate) fn push(&mut self, effect: Effect) {
        let content_bytes = match effect {
            Effect::Remind(name, reminder) => return self.set_reminder(name, reminder),
            Effect::Emit(_, ref value, ref compact) => {
                compact.iter().map(Bytes::len).fold(value.len(), usize::min)
            }
            // A register's write may lose its names.
            Effect::Send(Message { ref message, .. }, _) => {
                without_names(message).map_or(message.body.len(), |plain| plain.body.len())
            }
            _ => return self.others.push(effect),
        };
        spend(content_bytes);
        self.others.push(effect);
    }

    fn set_reminder(&mut self, name: String, reminder: Option<Scheduled>) {
        let bytes = |reminder: Option<&Scheduled>| reminder.map_or(0, |set| set.message.body.len());
        if let Some(replaced) = self.reminders.get(&name) {
            free(cost(bytes(replaced.as_ref())));
        }
        spend(bytes(reminder.as_ref()));
        self.reminders.insert(name, reminder);
    }

    pub(crate) fn into_effects(self) -> impl Iterator<Item = Effect> {
        let reminders = self.reminders.into_iter().map(|(name, reminder)| Effect::Remind(name, reminder));
        reminders.chain(self.others)
    }
}
