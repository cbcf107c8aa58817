//! Text tokens: the canonical encoding in base64url without padding (RFC 4648, section 5).

use alloc::string::String;
use alloc::vec::Vec;

use super::{ActorCodec, DecodeError};
use crate::{CausalContext, StampedVClock, VClock};

impl<A: ActorCodec> VClock<A> {
    /// Returns the clock as text for an `ETag`, a URL or a cookie. Equal clocks give equal tokens, in every release.
    ///
    /// A token is never empty, and has only ASCII letters, digits, `-` and `_`. It is neither encrypted nor signed.
    ///
    /// ```
    /// use vclock::VClock;
    ///
    /// let clock = VClock::from_iter([("ash".to_owned(), 7)]);
    /// let etag = format!("\"{}\"", clock.to_token());
    /// assert_eq!(etag, r#""AQEDYXNoBw""#);
    /// assert_eq!(VClock::from_token(etag.trim_matches('"')), Ok(clock));
    /// ```
    pub fn to_token(&self) -> String {
        encode(&self.to_bytes())
    }

    /// Decodes the output of [`to_token`](Self::to_token).
    ///
    /// # Errors
    /// Fails if the text is not exactly the token of a clock.
    pub fn from_token(token: &str) -> Result<Self, DecodeError> {
        Self::from_bytes(&decode(token)?)
    }
}

impl<A: ActorCodec + Clone> CausalContext<A> {
    /// Returns the context as text, like [`VClock::to_token`].
    pub fn to_token(&self) -> String {
        encode(&self.to_bytes())
    }

    /// Decodes the output of [`to_token`](Self::to_token).
    ///
    /// # Errors
    /// Fails if the text is not exactly the token of a context.
    pub fn from_token(token: &str) -> Result<Self, DecodeError> {
        Self::from_bytes(&decode(token)?)
    }
}

impl<A: ActorCodec> StampedVClock<A> {
    /// Returns the clock and its timestamps as text, like [`VClock::to_token`].
    pub fn to_token(&self) -> String {
        encode(&self.to_bytes())
    }

    /// Decodes the output of [`to_token`](Self::to_token).
    ///
    /// # Errors
    /// Fails if the text is not exactly the token of a stamped clock.
    pub fn from_token(token: &str) -> Result<Self, DecodeError> {
        Self::from_bytes(&decode(token)?)
    }
}

fn encode(bytes: &[u8]) -> String {
    let mut token = String::with_capacity(bytes.len().div_ceil(3) * 4);
    for chunk in bytes.chunks(3) {
        let mut group = [0; 4];
        group[1..=chunk.len()].copy_from_slice(chunk);
        let bits = u32::from_be_bytes(group);
        for shift in &[18, 12, 6, 0][..=chunk.len()] {
            token.push(char::from(ALPHABET[(bits >> shift) as usize % 64]));
        }
    }
    token
}

fn decode(token: &str) -> Result<Vec<u8>, DecodeError> {
    let mut bytes = Vec::with_capacity(token.len());
    let mut pending = 0;
    let mut pending_bits = 0;
    for (offset, letter) in token.bytes().enumerate() {
        let digit = ALPHABET.iter().position(|known| *known == letter);
        pending = pending << 6 | digit.ok_or(DecodeError::Token { offset })?;
        pending_bits += 6;
        if pending_bits >= 8 {
            pending_bits -= 8;
            bytes.push((pending >> pending_bits) as u8);
            pending %= 1 << pending_bits;
        }
    }
    // A spare letter or spare bits would give one clock several tokens.
    if pending_bits == 6 || pending != 0 {
        return Err(DecodeError::Token { offset: token.len() - 1 });
    }
    Ok(bytes)
}

const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
