//! Reads a value back where only `Serialize` is known of it, if its kind has declared the type.

use std::any::type_name;
use std::collections::BTreeMap;
use std::panic::catch_unwind;

use serde::Serialize;
use serde::de::DeserializeOwned;
use values::cbor::{self, Form, Variants};

use crate::format::error::Error;
use crate::format::payload::Payload;

/// By the names of their types, because a value need not be `'static`.
#[derive(Default)]
pub(crate) struct Readers(BTreeMap<&'static str, Reader>);

/// The variants of the value that it has read, unless they are certainly those that were written.
type Reader = fn(&[u8]) -> Result<Option<Variants>, cbor::Error>;

impl Readers {
    pub(crate) fn with<T: Serialize + DeserializeOwned>(mut self) -> Self {
        self.0.insert(type_name::<T>(), |cbor| {
            let (value, ignored) = cbor::decode::<T>(cbor)?;
            Ok(ignored.may_differ.then(|| Variants::of(&value)))
        });
        self
    }

    /// Like [`Payload::in_form`], in the compact form if only that one keeps its variants. Call it in the scope of a system.
    pub(crate) fn encode<T: Serialize + ?Sized>(&self, value: &T, form: Form) -> Result<Payload, Error> {
        let payload = Payload::in_form(value, form)?;
        match self.check(value, &payload) {
            None | Some(Ok(())) => Ok(payload),
            Some(Err(changed)) => {
                let compact =
                    Payload::of(value).ok().filter(|compact| self.check(value, compact) == Some(Ok(())));
                compact.ok_or_else(|| Error::invalid(changed))
            }
        }
    }

    /// `None` if its type is unknown, or rejects it for another reason. Its receiver reports that.
    fn check<T: Serialize + ?Sized>(&self, value: &T, payload: &Payload) -> Option<Result<(), cbor::Error>> {
        let read = *self.0.get(type_name::<T>().trim_start_matches('&'))?;
        let cbor = payload.as_bytes();
        match catch_unwind(|| read(cbor)).ok()? {
            Ok(None) => Some(Ok(())),
            Ok(Some(variants)) => Some(Variants::of(value).check(&variants)),
            Err(error) => error.is_other_variant().then_some(Err(error)),
        }
    }
}
