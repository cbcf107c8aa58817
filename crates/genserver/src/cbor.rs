//! Converts the messages of a type to CBOR (RFC 8949) with their field names, for a higher layer that stores them.
//!
//! The encoding belongs to the crate `clusterluck-values`.

use bytes::Bytes;
use values::body::Purpose;
use values::cbor::{Error, Form, Ignored, encode_as};
use values::signature::read;

use crate::message::Wire;
use crate::remote::body;

/// Converts the messages of one type between postcard and CBOR.
///
/// Call it in a [`scope`](crate::System::scope), because messages may hold addresses.
#[derive(Debug, Clone, Copy)]
pub struct Transcoder {
    to_cbor: fn(&[u8], Form) -> Option<Vec<u8>>,
    to_postcard: fn(&[u8]) -> Converted,
}

type Converted = Result<(Bytes, Ignored), Error>;

impl Transcoder {
    /// The transcoder of `M`.
    #[must_use]
    pub fn of<M: Wire>() -> Self {
        Self {
            to_cbor: |postcard, form| encode_as(&body::decode_here::<M>(postcard).ok()?, form).ok(),
            to_postcard: |cbor| {
                let (message, ignored) = read::noting_dropped::<M>(cbor)?;
                Ok((body::encode_value(&message, Purpose::Commit, None)?, ignored))
            },
        }
    }

    /// `None` if `postcard` is no such message.
    #[must_use]
    pub fn to_cbor(self, postcard: &[u8]) -> Option<Vec<u8>> {
        self.to_cbor_as(postcard, Form::Compact)
    }

    /// Like [`to_cbor`](Self::to_cbor), in either form.
    #[must_use]
    pub fn to_cbor_as(self, postcard: &[u8], form: Form) -> Option<Vec<u8>> {
        (self.to_cbor)(postcard, form)
    }

    /// # Errors
    ///
    /// `cbor` is no such message.
    pub fn to_postcard(self, cbor: &[u8]) -> Result<(Bytes, Ignored), Error> {
        (self.to_postcard)(cbor)
    }
}

/// Like [`values::cbor::check_variants_in`], and also compares the fields that the macros can compare.
#[doc(hidden)]
pub fn check_variants_of<T: Wire>(written: &T, cbor: &[u8]) -> Result<(), Error> {
    values::cbor::check_variants_with(written, cbor, T::__differs_from)
}
