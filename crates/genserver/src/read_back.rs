//! How a server checks that its caller can read a reply.

use std::fmt;

use serde::Serialize;
use serde::de::DeserializeOwned;
use values::body::{self, Purpose};
use values::cbor::{Differ, Error};
use values::signature::OfType;

use crate::system::System;

/// Lets a server decode its own reply, to find out whether that needs field names. See [`Request::read_back`](crate::Request::read_back).
pub struct ReadBack<R> {
    pub(crate) append: Append<R>,
    pub(crate) differ: Differ<R>,
    pub(crate) signature: OfType,
}

type Append<R> = fn(&mut Vec<u8>, &R, Differ<R>, &System) -> Result<u64, Error>;

impl<R: Serialize + DeserializeOwned + 'static> Default for ReadBack<R> {
    fn default() -> Self {
        Self {
            differ: |_, _| false,
            append: |body, reply, differ, system| {
                body::append(body, reply, differ, Purpose::Send, Some(system))
            },
            signature: values::signature::of_type::<R>,
        }
    }
}

impl<R> fmt::Debug for ReadBack<R> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("ReadBack").finish_non_exhaustive()
    }
}
