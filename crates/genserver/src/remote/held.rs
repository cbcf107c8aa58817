//! The bytes of messages that have arrived, and wait in a mailbox.

use std::ops::Deref;

use bytes::Bytes;

use super::body::{COPY_BELOW, Header, Signed, put_signatures, split, written};
use crate::signature::Signatures;

/// A message that waits to be read. One that is not large is copied, so that it does not keep the whole record it
/// came in; the smallest need no memory of their own.
#[derive(Debug)]
pub(crate) struct Held {
    bytes: Storage,
    /// The bytes before the message are its signatures.
    start: usize,
}

#[derive(Debug)]
enum Storage {
    Inline { length: u8, bytes: [u8; INLINE_BYTES] },
    Apart(Bytes),
}

impl Held {
    /// A part of a body.
    pub(crate) fn of(body: &Bytes, part: &[u8]) -> Self {
        let bytes = match u8::try_from(part.len()) {
            Ok(length) if part.len() <= INLINE_BYTES => {
                let mut bytes = [0; INLINE_BYTES];
                bytes[..part.len()].copy_from_slice(part);
                Storage::Inline { length, bytes }
            }
            _ if part.len() >= COPY_BELOW => Storage::Apart(body.slice_ref(part)),
            _ => Storage::Apart(Bytes::copy_from_slice(part)),
        };
        Self { bytes, start: 0 }
    }

    /// The message at the end of a body, with the signatures of its header.
    pub(crate) fn after(header: &Header<'_>, body: &Bytes, message: &[u8]) -> Self {
        let start = header.signatures.len();
        Self { start, ..Self::of(body, &body[body.len() - message.len() - start..]) }
    }

    /// A message whose signatures came apart from it.
    pub(crate) fn with(signatures: &Signatures, message: &[u8]) -> Self {
        let joined = written(|body| {
            put_signatures(body, signatures.message.as_bytes(), signatures.reply.as_bytes());
            body.extend_from_slice(message);
            Ok(())
        });
        let bytes = joined.expect("it only copies bytes");
        Self { start: bytes.len() - message.len(), bytes: Storage::Apart(bytes) }
    }

    /// Its signatures as in a [`Header`], and its message.
    #[inline]
    pub(crate) fn parts(&self) -> (&[u8], &[u8]) {
        self.whole().split_at(self.start)
    }

    #[inline]
    pub(crate) fn signed(&self) -> Signed<'_> {
        let (signatures, message) = self.parts();
        Signed::new(signatures, message)
    }

    /// The bytes that it counts against a mailbox.
    pub(crate) fn bytes(&self) -> i64 {
        i64::try_from(self.whole().len()).unwrap_or(i64::MAX)
    }

    #[inline]
    fn whole(&self) -> &[u8] {
        match &self.bytes {
            Storage::Inline { length, bytes } => &bytes[..usize::from(*length)],
            Storage::Apart(bytes) => bytes,
        }
    }
}

impl Deref for Held {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.whole()[self.start..]
    }
}

/// Messages that came together, one after the other in memory of their own.
#[derive(Debug)]
pub(crate) struct Parcel {
    /// Each after its length.
    bytes: Vec<u8>,
    next: usize,
    is_signed: bool,
}

impl Parcel {
    /// The ends of some bodies, from `start` on, that take `bytes` together.
    pub(crate) fn of(bodies: &[Bytes], start: usize, bytes: usize) -> Self {
        let mut parcel = Vec::with_capacity(bytes + bodies.len() * size_of::<u32>());
        for message in bodies.iter().map(|body| &body[start..]) {
            let length = u32::try_from(message.len()).expect("what goes into a parcel is small");
            parcel.extend_from_slice(&length.to_le_bytes());
            parcel.extend_from_slice(message);
        }
        let is_signed = bodies
            .first()
            .and_then(|body| split(body).ok())
            .is_some_and(|(header, _)| !header.signatures.is_empty());
        Self { bytes: parcel, next: 0, is_signed }
    }

    /// The next message.
    pub(crate) fn next(&mut self) -> Option<Signed<'_>> {
        let (length, rest) = self.bytes[self.next..].split_first_chunk()?;
        let length = usize::try_from(u32::from_le_bytes(*length)).ok()?;
        self.next += size_of::<u32>() + length;
        Signed::split(rest.get(..length)?, self.is_signed)
    }
}

/// How many of these bodies begin as the first does, up to `start`, and go into one parcel.
pub(crate) fn alike(bodies: &[Bytes], start: usize) -> usize {
    let Some(first) = bodies.first() else { return 0 };
    let goes_along = |body: &&Bytes| body.len() < COPY_BELOW && body.starts_with(&first[..start]);
    bodies.iter().take(PARCEL_MESSAGES_MAX).take_while(goes_along).count()
}

/// A full mailbox takes a few dozen messages at a time. Without a limit, all that wait would be compared each time.
const PARCEL_MESSAGES_MAX: usize = 128;
/// Most messages of a few fields. With its length, and the variant beside it, ten words.
const INLINE_BYTES: usize = 78;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::remote::body::tests::{Add, pid};
    use crate::remote::body::{Target, encode};

    #[test]
    fn messages_of_one_header_go_into_one_parcel() {
        let bodies: Vec<_> =
            (0..5).map(|number| encode(None, Target::Named, &[], &Add(number)).unwrap()).collect();
        let start = bodies[0].len() - split(&bodies[0]).unwrap().1.len();
        assert_eq!(alike(&bodies, start), 5);
        let mut parcel = Parcel::of(&bodies, start, 5);
        let messages: Vec<_> =
            std::iter::from_fn(|| parcel.next().map(|next| next.message.to_vec())).collect();
        assert_eq!(messages, [[0], [1], [2], [3], [4]]);
        let large = Bytes::from([&bodies[0][..], &[0; COPY_BELOW]].concat());
        let other = encode(None, Target::Named, &[pid(9)], &Add(5)).unwrap();
        for odd in [large, other, bodies[0].slice(..start - 1)] {
            assert_eq!(alike(&[bodies[0].clone(), odd, bodies[1].clone()], start), 1);
        }
        assert_eq!(alike(&[], 0), 0);
    }

    #[test]
    fn messages_of_every_size_are_held_as_they_came() {
        for size in
            [0, 1, INLINE_BYTES, INLINE_BYTES + 1, 255, 256, COPY_BELOW - 1, COPY_BELOW, 3 * COPY_BELOW]
        {
            let text = "x".repeat(size);
            let body = written(|body| {
                body.extend_from_slice(text.as_bytes());
                Ok(())
            });
            let held = Held::of(body.as_ref().unwrap(), body.as_ref().unwrap());
            assert_eq!((&held[..], held.bytes()), (text.as_bytes(), i64::try_from(size).unwrap()));
        }
    }
}
