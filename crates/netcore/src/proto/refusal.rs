//! The encoding of refusals: one byte, followed for higher layers by their code, whether the message was executed, and a
//! detail.

use bytes::{Buf, Bytes};

use crate::error::{Executed, Refusal};

impl Refusal {
    /// Encodes the refusal for a wire. The encoding is stable across releases.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        let simple = match self {
            Self::NoProc => NO_PROC,
            Self::Overloaded => OVERLOADED,
            Self::NoReply => NO_REPLY,
            Self::ForeignRing => FOREIGN_RING,
            Self::Draining => DRAINING,
            Self::NotAllowed => NOT_ALLOWED,
            Self::Layer { code, executed, detail } => {
                let executed = match executed {
                    Executed::No => 0,
                    Executed::Maybe => 1,
                    Executed::Yes => 2,
                };
                return [&[LAYER, *code, executed][..], detail].concat().into();
            }
        };
        Bytes::copy_from_slice(&[simple])
    }

    /// Decodes a refusal. An unknown or invalid code becomes `NoReply`, because the outcome is unknown.
    #[must_use]
    pub fn from_bytes(mut body: Bytes) -> Self {
        if body.is_empty() {
            return Self::NoReply;
        }
        match body.get_u8() {
            NO_PROC => Self::NoProc,
            OVERLOADED => Self::Overloaded,
            FOREIGN_RING => Self::ForeignRing,
            DRAINING => Self::Draining,
            NOT_ALLOWED => Self::NotAllowed,
            LAYER if body.len() >= 2 => {
                let code = body.get_u8();
                let executed = match body.get_u8() {
                    0 => Executed::No,
                    2 => Executed::Yes,
                    _ => Executed::Maybe,
                };
                Self::Layer { code, executed, detail: body }
            }
            _ => Self::NoReply,
        }
    }
}

const NO_PROC: u8 = 1;
const OVERLOADED: u8 = 2;
const NO_REPLY: u8 = 3;
const FOREIGN_RING: u8 = 4;
const DRAINING: u8 = 5;
const NOT_ALLOWED: u8 = 6;
const LAYER: u8 = 0x40;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_round_trip() {
        let layer = |executed| Refusal::Layer { code: 9, executed, detail: Bytes::from_static(b"why") };
        for refusal in [
            Refusal::NoProc,
            Refusal::Overloaded,
            Refusal::NoReply,
            Refusal::ForeignRing,
            Refusal::Draining,
            Refusal::NotAllowed,
            layer(Executed::No),
            layer(Executed::Maybe),
            layer(Executed::Yes),
        ] {
            assert_eq!(Refusal::from_bytes(refusal.to_bytes()), refusal);
        }
    }

    #[test]
    fn nonsense_reads_as_no_reply() {
        for bytes in [&[][..], &[0], &[0x3f], &[LAYER], &[LAYER, 1], &[0xff, 1, 2]] {
            assert_eq!(Refusal::from_bytes(Bytes::copy_from_slice(bytes)), Refusal::NoReply);
        }
    }
}
