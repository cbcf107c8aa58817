//! What the store writes and sends. Nothing here knows the client or the leader.

pub(crate) mod backup;
pub(crate) mod cursor;
pub(crate) mod encoding;
pub(crate) mod given;
pub(crate) mod import;
pub(crate) mod migration;
pub(crate) mod refusals;
pub(crate) mod registers;
pub(crate) mod rows;
pub(crate) mod schema;
pub(crate) mod selection;
pub(crate) mod signed;
pub(crate) mod sort_key;
pub(crate) mod value_type;
pub(crate) mod wire;
