//! The names that a service needs: `use clusterluck::app::prelude::*;`. It includes [`clusterluck::prelude`](crate::prelude).
//!
//! That prelude cannot gain names such as `App` or `Map`, because they would collide with the glob imports of existing programs.
//! Settings are written with their module: `durable::Kind`, `durable::Stream` and `workflow::Kind`.

pub use ::durable::names::{EventStream, Field, GetByName as _, Index, Register, Server};
pub use ::durable::{self, Log, Map, field};
#[cfg(feature = "workflow")]
pub use ::workflow::names::{Flow, Queue, Signal};
#[cfg(feature = "workflow")]
pub use ::workflow::{self, Failure, Limits, Workflow};

pub use super::{App, Node};
pub use crate::prelude::*;
