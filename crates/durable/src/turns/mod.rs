//! The turns of a key: which message is next, how long it may take, and the writes that commit it.

mod ask;
mod call;
mod changes;
mod commit;
pub(crate) mod converting;
mod delete;
mod due;
mod early;
pub(crate) mod key;
mod lives;
mod loading;
pub(crate) mod naming;
mod part;
mod put_back;
pub(crate) mod stored;
mod turn;
