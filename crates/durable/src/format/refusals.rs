//! How a leader, which sees only encoded replies, recognises a handler's `Err`.

use bytes::Bytes;
use genserver::JsonFailure;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};
use values::cbor::Form;
use values::signature::is_result;

use super::wire::TURN_BYTES_MAX;
use crate::error::Error;

/// Which replies of a call roll back its turn, and its transaction if it has one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Refusals {
    None,
    /// The reply is a `Result`.
    Result,
    /// The reply is JSON, in which a `Result` is an object with the one field `Ok` or `Err`.
    Json,
}

impl Refusals {
    pub(crate) fn of<R: DeserializeOwned>() -> Self {
        if is_result::<R>() { Self::Result } else { Self::None }
    }

    /// Whether the reply of a plain call refuses. The error is for a `Result` that cannot be sent, because it may be an `Err`.
    pub(crate) fn judge(self, reply: &Result<Bytes, Error>) -> Result<bool, Error> {
        if let Err(error @ Error::RolledBack { .. }) = reply {
            return Err(error.clone());
        }
        let is_unwritten = |reply: &[u8]| self == Self::Json && Self::Result.include(reply);
        match reply {
            _ if self == Self::None => Ok(false),
            Ok(reply) if self.include(reply) && reply.len() > TURN_BYTES_MAX => {
                Err(Error::TooLarge { bytes: reply.len(), max: TURN_BYTES_MAX })
            }
            Ok(reply) if !is_unwritten(reply) => Ok(self.include(reply)),
            Ok(_) | Err(Error::UnreadableReply) => Err(Error::rolled_back("its reply cannot be encoded")),
            Err(_) => Ok(false),
        }
    }

    pub(crate) fn include(self, reply: &[u8]) -> bool {
        let reply = super::signed::bare(reply);
        match self {
            Self::None => false,
            Self::Result => match values::body::in_body(reply) {
                Some(named) => named[Form::Readable.mark().len()..].starts_with(NAMED_ERR),
                None => reply.first() == Some(&1),
            },
            Self::Json => match postcard::from_bytes::<Result<&str, JsonFailure>>(reply) {
                Ok(Ok(json)) => {
                    json.starts_with(r#"{"Err":"#)
                        && serde_json::from_str::<Result<(), IgnoredAny>>(json).is_ok()
                }
                _ => true,
            },
        }
    }
}

/// A map of one entry, and its key.
const NAMED_ERR: &[u8] = b"\xA1\x63Err";

#[cfg(test)]
mod tests {
    use shards::encode;

    use super::*;

    #[test]
    fn only_the_err_of_a_result_refuses() {
        fn refuses<R: Serialize + DeserializeOwned>(reply: &R) -> bool {
            Refusals::of::<R>().include(&encode(reply))
        }
        assert!(refuses(&Err::<u8, ()>(())));
        assert!(
            ![refuses(&Ok::<u8, ()>(1)), refuses(&1_u8), refuses(&Some(Err::<(), ()>(())))].contains(&true)
        );
        let json = |text| Refusals::Json.include(&encode(&Ok::<&str, JsonFailure>(text)));
        assert_eq!(
            [r#"{"Err":7}"#, r#"{"Ok":{"Err":7}}"#, r#""Err""#, r#"{"Err":1,"Ok":2}"#].map(json),
            [true, false, false, false]
        );
    }
}
