//! The state of a key, whatever its type. Only these calls of serde are compiled for each type.

use std::any::Any;

use bytes::Bytes;
use genserver::__private::SkippedData;
use genserver::signature::Signature;
use genserver::{JsonFailure, System, Wire};
use values::cbor::outline::Outline;
use values::cbor::{self, Error, Form};

/// Call its methods within [`in_state`](crate::collections::in_state), because it may have collections.
pub(crate) trait State: Any {
    /// The tag and the version of its type.
    fn wire_name(&self) -> (&'static str, u16);

    fn skipped_data(&self) -> SkippedData;

    /// Whether it is known to have no lock, cell or atomic that it stores.
    fn is_immutable(&self) -> bool;

    fn to_cbor(&self, form: Form) -> Result<Vec<u8>, Error>;

    /// Equal states have equal bytes.
    fn to_sorted_cbor(&self, form: Form) -> Result<Vec<u8>, Error>;

    /// With a mark on each kind of id, time or decimal in an untagged enum.
    fn to_marked_cbor(&self, form: Form) -> Result<Vec<u8>, Error>;

    /// As a message, which is in postcard if that reads back.
    fn to_body(&self, system: &System) -> Result<Bytes, Error>;

    /// The signature of that message.
    fn signature(&self, system: &System) -> Result<Signature, Error>;

    fn to_json(&self, system: &System) -> Result<String, JsonFailure>;

    /// Its size in postcard, if it has such a form.
    fn compact_bytes(&self) -> Option<usize>;

    /// Fails if this encoding of it would be read with another variant.
    fn check_variants(&self, cbor: &[u8]) -> Result<(), Error>;

    /// How its type reads this encoding of it.
    fn outline(&self, cbor: &[u8]) -> Option<Outline>;

    /// Whether it is known to differ from what this encoding of it is read as. `None` if that is unreadable.
    fn differs_from(&self, cbor: &[u8]) -> Option<bool>;
}

impl<S: Wire> State for S {
    fn wire_name(&self) -> (&'static str, u16) {
        (S::TAG, S::VERSION)
    }

    fn skipped_data(&self) -> SkippedData {
        S::SKIPPED_DATA
    }

    fn is_immutable(&self) -> bool {
        values::signature::is_immutable(self)
    }

    fn to_cbor(&self, form: Form) -> Result<Vec<u8>, Error> {
        cbor::encode_as(self, form)
    }

    fn to_sorted_cbor(&self, form: Form) -> Result<Vec<u8>, Error> {
        cbor::encode_sorted(self, form)
    }

    fn to_marked_cbor(&self, form: Form) -> Result<Vec<u8>, Error> {
        cbor::encode_unread(self, form)
    }

    fn to_body(&self, system: &System) -> Result<Bytes, Error> {
        system.encode_call(self)
    }

    fn signature(&self, system: &System) -> Result<Signature, Error> {
        Ok(system.encode_call_signed(self)?.1)
    }

    fn to_json(&self, system: &System) -> Result<String, JsonFailure> {
        system.encode_json(self)
    }

    fn compact_bytes(&self) -> Option<usize> {
        postcard::serialized_size(self).ok()
    }

    fn check_variants(&self, cbor: &[u8]) -> Result<(), Error> {
        cbor::check_variants_with(self, cbor, S::__differs_from)
    }

    fn outline(&self, cbor: &[u8]) -> Option<Outline> {
        cbor::outline_of::<S>(cbor)
    }

    fn differs_from(&self, cbor: &[u8]) -> Option<bool> {
        let Ok((read, _)) = cbor::decode(cbor) else { return None };
        Some(self.__differs_from(&read))
    }
}
