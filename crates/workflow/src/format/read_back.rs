//! Reads an input, signal, result or progress back before it is sent, so that no reader gets another variant of an untagged enum.

use std::panic::{AssertUnwindSafe, catch_unwind};

use serde::Serialize;
use serde::de::DeserializeOwned;
use values::cbor::{self, Form};

use crate::format::error::Error;
use crate::format::payload::Payload;

/// A value that can be [emitted](crate::Step::emit): a type that is `Serialize` and `Deserialize`, a slice of such a type, or a `str`.
///
/// It is read back first, and rejected if it would arrive as another variant of an untagged enum.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be read back",
    note = "derive `Serialize` and `Deserialize` for a type that owns its data. Pass a `&str` as `text`, and not as `&text`"
)]
pub trait ReadBack {
    /// In that form, unless only the compact one is within the limit or keeps its variants. Call it in the scope of a system.
    #[doc(hidden)]
    fn to_payload(&self, form: Form) -> Result<Payload, Error>;
}

impl<T: Serialize + DeserializeOwned> ReadBack for T {
    fn to_payload(&self, form: Form) -> Result<Payload, Error> {
        choose(
            form,
            &|form| Payload::in_form(self, form),
            &|cbor| cbor::check_variants_in(self, cbor),
            |cbor| cbor::decode::<T>(cbor).is_ok(),
        )
    }
}

impl<T: Serialize + DeserializeOwned + Clone> ReadBack for [T] {
    fn to_payload(&self, form: Form) -> Result<Payload, Error> {
        self.to_vec().to_payload(form)
    }
}

impl ReadBack for str {
    fn to_payload(&self, form: Form) -> Result<Payload, Error> {
        Payload::in_form(self, form)
    }
}

/// A value that its type rejects for another reason passes, also with a panic. Its receiver reports that.
fn choose(
    form: Form,
    write: &dyn Fn(Form) -> Result<Payload, Error>,
    check_variants: &dyn Fn(&[u8]) -> Result<(), cbor::Error>,
    is_readable: fn(&[u8]) -> bool,
) -> Result<Payload, Error> {
    let payload = write(form)?;
    let Ok(Err(changed)) = catch_unwind(AssertUnwindSafe(|| check_variants(payload.as_bytes()))) else {
        return Ok(payload);
    };
    let reads_back = |compact: &Payload| {
        let cbor = compact.as_bytes();
        catch_unwind(AssertUnwindSafe(|| is_readable(cbor) && check_variants(cbor).is_ok())).unwrap_or(false)
    };
    write(Form::Compact).ok().filter(reads_back).ok_or_else(|| Error::invalid(changed))
}
