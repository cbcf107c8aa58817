//! Passes a call's byte stream from the server to the caller.

use std::sync::Arc;

use netcore::ByteStream;

use crate::lock::Lock;
use crate::sync::Mutex;

/// The place for the stream of one call.
#[derive(Clone)]
pub(crate) struct Place(Arc<Mutex<Option<ByteStream>>>);

impl Place {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Mutex::new(None)))
    }

    pub(crate) fn put(&self, stream: ByteStream) {
        *self.0.locked() = Some(stream);
    }

    pub(crate) fn take(&self) -> Option<ByteStream> {
        self.0.locked().take()
    }
}
