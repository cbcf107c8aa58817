//! The header `Idempotency-Key`, which is bare or a string of RFC 8941.

use axum::http::Method;
use durable::Caller;
use durable::seams::absence::AbsenceAddr;

use crate::api::Action;
use crate::endpoint::{Endpoint, KEY_BYTES_MAX};
use crate::problem::{Cause, Problem};
use crate::request::Request;

/// The idempotency key of a request, as the store gets it. An endpoint that takes none ignores the header.
pub(crate) async fn key_of(
    request: &Request,
    endpoint: &Endpoint,
    store: &Caller,
) -> Result<Option<String>, Problem> {
    let kind_prefix = match endpoint.action {
        Action::Call if endpoint.method == Method::POST => "",
        #[cfg(feature = "workflow")]
        Action::Start | Action::Signal | Action::Cancel => workflow::KIND_PREFIX,
        _ => return Ok(None),
    };
    let Some(written) = request.header("Idempotency-Key")? else { return Ok(None) };
    let key = unquoted(written).unwrap_or_else(|| written.to_owned());
    if !(1..=KEY_BYTES_MAX).contains(&key.len()) {
        return Err(Problem::new(
            Cause::InvalidRequest,
            format!("`Idempotency-Key` has 1 to {KEY_BYTES_MAX} bytes"),
        ));
    }
    // Release 0.1.5 stores the quotes too. A request that it has executed must not take effect again.
    if key != written && written.len() <= KEY_BYTES_MAX {
        let server = store.kind::<()>(&[kind_prefix, endpoint.path.kind()].concat()).key(&request.key);
        if !Box::pin(server.lacks_receipt(written, request.timeout)).await? {
            return Ok(Some(written.to_owned()));
        }
    }
    Ok(Some(key))
}

fn unquoted(text: &str) -> Option<String> {
    let mut letters = text.strip_prefix('"')?.strip_suffix('"')?.chars();
    let mut key = String::new();
    while let Some(letter) = letters.next() {
        key.push(match letter {
            '\\' => letters.next().filter(|escaped| matches!(escaped, '"' | '\\'))?,
            '"' => return None,
            letter => letter,
        });
    }
    Some(key)
}
