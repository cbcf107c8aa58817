//! How a server checks that its caller can read a reply.

use std::fmt;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::cbor::Error;
use crate::remote::body;
use crate::remote::value::Purpose;
use crate::system::System;

/// Lets a server decode its own reply, to find out whether that needs field names. See [`Request::read_back`](crate::Request::read_back).
pub struct ReadBack<R> {
    pub(crate) encode: fn(&R, &System) -> Result<Bytes, Error>,
}

impl<R: Serialize + DeserializeOwned + 'static> Default for ReadBack<R> {
    fn default() -> Self {
        Self { encode: |reply, system| body::encode_value(reply, Purpose::Send, Some(system)) }
    }
}

impl<R> fmt::Debug for ReadBack<R> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("ReadBack").finish_non_exhaustive()
    }
}
