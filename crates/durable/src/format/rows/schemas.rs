//! The types that the store has accepted. From version 6 on, each shard has these rows.
//!
//! | key | value |
//! |---|---|
//! | `s` name of a kind, or `$` and that of some registers | its [`Accepted`] builds |

use shards::encode;

use crate::format::rows::{Row, Write};
use crate::format::schema::Accepted;

pub(crate) fn write(name: &str, accepted: &Accepted) -> Write {
    ([Row::Schema.prefix(), name.as_bytes()].concat().into(), Some(encode(accepted)))
}

pub(crate) fn parse_name(row: &[u8]) -> Option<&str> {
    str::from_utf8(row.strip_prefix(Row::Schema.prefix())?).ok()
}
