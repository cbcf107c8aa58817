//! Addresses, and the futures of calls and casts.

mod addr;
mod call;
mod cast;
mod destination;
mod local;
mod many;
mod recipient;
mod target;

pub use addr::Addr;
pub use call::Call;
pub use cast::Cast;
pub use local::LocalAddr;
pub use many::Multicall;
pub use recipient::{Recipient, ReplyRecipient};

pub(crate) use addr::{Reading, system_in_scope};
pub(crate) use call::Limit;
pub(crate) use destination::{Destination, Server, reader};
pub(crate) use target::Waiting;
