//! Reminders, and the messages in a key's inbox. Both are *items*: stored messages that get a turn when they are due.

mod clock;
pub(crate) mod crashes;
pub(crate) mod failing;
pub(crate) mod items;
pub(crate) mod overdue;
pub(crate) mod standby;
pub(crate) mod timers;
