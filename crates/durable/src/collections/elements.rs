//! The values of a collection's rows.

use std::cell::Cell;

use bytes::Bytes;
use genserver::cbor::{Form, Ignored, fingerprint};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::handle::Handle;
use crate::format::encoding::{self, Tree, forms};

/// Runs a server's code. Its collections write no newer form than this, even those that are not in its state yet.
pub(crate) fn with_form<T>(newest: Form, code: impl FnOnce() -> T) -> T {
    struct Outer(Form);
    impl Drop for Outer {
        fn drop(&mut self) {
            NEWEST.set(self.0);
        }
    }
    let _outer = Outer(NEWEST.replace(newest));
    code()
}

/// Encodes an element, and checks that it can be read again.
pub(super) fn encode<T: Serialize + DeserializeOwned>(value: &T) -> Result<Bytes, String> {
    forms::write(value, NEWEST.get())
}

/// Like [`encode`], with the fields of `old` that this build does not know.
pub(super) fn replace<T: Serialize + DeserializeOwned>(old: &[u8], value: &T) -> Result<Bytes, String> {
    forms::replace(old, value, NEWEST.get())
}

/// A [`settle`] of some type.
pub(super) type Settle<T> = fn(&Handle, (&Bytes, &Bytes), &T, &Ignored, Read);

#[derive(Clone, Copy)]
pub(super) enum Read {
    Alone,
    /// Storing each default of a long range would exceed the limit of a turn.
    InRange,
}

/// Stores an element that a handler has read, if a default may give it another value next time.
pub(super) fn settle<T: Serialize + DeserializeOwned>(
    handle: &Handle,
    (key, stored): (&Bytes, &Bytes),
    value: &T,
    ignored: &Ignored,
    how: Read,
) {
    if !ignored.lacks_fields && !ignored.is_partial {
        return;
    }
    let Ok(read) = encoding::encode_as(value, ignored.form) else { return };
    let is_unsettled = || match how {
        Read::Alone => Ok(encoding::decode::<Tree>(&read)?.adds_to(&encoding::decode(stored)?)),
        Read::InRange => forms::rewrite::<T>(stored, ignored.form)
            .map(|(again, _)| fingerprint(&again) != fingerprint(&read)),
    };
    if read.len() != stored.len() && is_unsettled() == Ok(true) {
        match replace(stored, value) {
            Ok(settled) => drop(handle.change().changes.insert(key.clone(), Some(settled))),
            Err(reason) => handle.reject(&reason),
        }
    }
}

thread_local! {
    static NEWEST: Cell<Form> = const { Cell::new(Form::Readable) };
}
