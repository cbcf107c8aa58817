//! A value together with the [signature](genserver::signature) of its type.
//!
//! Within a node the two are one byte string. Records and messages have the bare value, which every release reads. Its signature
//! follows at their end, where releases up to 0.1.4 ignore it.

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::ports::{Answer, Entry, Failure, Request};

/// Makes one byte string of a bare value and its signature, which may be empty.
#[must_use]
pub fn join(bare: Bytes, signature: &[u8]) -> Bytes {
    if signature.is_empty() {
        return bare;
    }
    [MARK, &(signature.len() as u64).to_le_bytes(), signature, &bare].concat().into()
}

/// The reverse of [`join`]: the bare value, and its signature.
#[must_use]
pub fn split(value: &[u8]) -> (&[u8], &[u8]) {
    let signed = || {
        let (length, rest) = value.strip_prefix(MARK)?.split_first_chunk()?;
        let (signature, bare) = rest.split_at_checked(u64::from_le_bytes(*length).try_into().ok()?)?;
        (!signature.is_empty()).then_some((bare, signature))
    };
    signed().unwrap_or((value, &[]))
}

/// Leaves the bare value, and returns its signature.
pub(crate) fn take_signature(value: &mut Bytes) -> Bytes {
    let (bare, signature) = split(value);
    if signature.is_empty() {
        return Bytes::new();
    }
    let signature = value.slice_ref(signature);
    *value = value.slice_ref(bare);
    signature
}

/// The end of a message: a signature for each of its values. It has no bytes if no value has one.
#[derive(Debug, Default)]
pub(crate) struct Signatures(Vec<Bytes>);

impl Signatures {
    pub(crate) fn detach(message: &mut impl Values) -> Self {
        let mut signatures = Vec::new();
        message.each_value(|value| signatures.push(take_signature(value)));
        Self(signatures)
    }

    pub(crate) fn attach(self, message: &mut impl Values) {
        let mut signatures = self.0.into_iter();
        message
            .each_value(|value| *value = join(std::mem::take(value), &signatures.next().unwrap_or_default()));
    }
}

impl Serialize for Signatures {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.0.iter().all(Bytes::is_empty) {
            serializer.serialize_unit()
        } else {
            self.0.serialize(serializer)
        }
    }
}

impl<'de> Deserialize<'de> for Signatures {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self(Vec::deserialize(deserializer).unwrap_or_default()))
    }
}

/// A message that carries values outside records.
pub(crate) trait Values {
    fn each_value(&mut self, visit: impl FnMut(&mut Bytes));
}

impl Values for Request {
    fn each_value(&mut self, mut visit: impl FnMut(&mut Bytes)) {
        match self {
            Self::Set { value, .. } | Self::Put { value: Some(value), .. } => visit(value),
            Self::Read { .. } | Self::Remove { .. } | Self::Claim { .. } | Self::Put { value: None, .. } => {}
        }
    }
}

impl Values for Result<Answer, Failure> {
    fn each_value(&mut self, visit: impl FnMut(&mut Bytes)) {
        match self {
            Ok(Answer::Found(found)) => found.entries.each_value(visit),
            Ok(Answer::Claimed(claimed)) => claimed.value.iter_mut().for_each(visit),
            Ok(Answer::Done { .. }) | Err(_) => {}
        }
    }
}

impl Values for Vec<Entry> {
    fn each_value(&mut self, mut visit: impl FnMut(&mut Bytes)) {
        for timed in self.iter_mut().flat_map(|entry| &mut entry.values) {
            visit(&mut timed.value);
        }
    }
}

/// A bare value begins with the version of its type, and no `u16` begins so.
const MARK: &[u8] = b"\xFF\xFF\xFFs";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::Key;
    use crate::wire::encode;

    #[test]
    fn a_message_has_the_bytes_of_earlier_releases_before_its_signatures() {
        let put = |signature: &[u8]| {
            let value = Some(join(Bytes::from_static(&[1, 90]), signature));
            Request::Put { key: Key::row("a").unwrap(), token: 1, count: 1, value }
        };
        for (signature, trailer) in [(&b""[..], &b""[..]), (b"s", b"\x01\x01s")] {
            let mut sent = put(signature);
            let signatures = Signatures::detach(&mut sent);
            let bytes = encode(&(sent, signatures));
            assert_eq!(bytes, [&encode(&put(b"")), trailer].concat());
            let (mut received, signatures): (Request, Signatures) = postcard::from_bytes(&bytes).unwrap();
            signatures.attach(&mut received);
            assert_eq!(received, put(signature));
        }
    }
}
