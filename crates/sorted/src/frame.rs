//! The unit of a checksum. A file consists only of frames.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::error::Error;

/// Where a frame is in its file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Frame {
    pub(crate) offset: u64,
    pub(crate) payload_bytes: u64,
}

impl Frame {
    /// The frame that begins with these bytes.
    pub(crate) fn beginning(offset: u64, bytes: &[u8]) -> Option<Self> {
        Some(Self { offset, payload_bytes: u32::from_le_bytes(*bytes.first_chunk()?).into() })
    }

    /// The offset of the next one.
    pub(crate) fn end(self) -> u64 {
        self.offset.saturating_add(self.payload_bytes).saturating_add(OVERHEAD_BYTES as u64)
    }

    /// Its whole size. `None` if no file of this size can have it, so damage never decides how much is allocated.
    pub(crate) fn size_within(self, file_bytes: u64) -> Option<usize> {
        let payload_bytes = usize::try_from(self.payload_bytes).ok()?;
        (payload_bytes <= PAYLOAD_BYTES_MAX && self.end() <= file_bytes)
            .then(|| payload_bytes + OVERHEAD_BYTES)
    }

    /// Returns the payload, if `bytes` are this frame of the file.
    pub(crate) fn check(self, file: u64, bytes: &[u8]) -> Option<&[u8]> {
        let (covered, checksum) = bytes.split_last_chunk()?;
        let payload = covered.get(LENGTH_BYTES..)?;
        let is_whole =
            Self::beginning(self.offset, covered) == Some(self) && payload.len() as u64 == self.payload_bytes;
        (is_whole && u64::from_le_bytes(*checksum) == xxh3_64_with_seed(covered, file ^ self.offset))
            .then_some(payload)
    }
}

/// Appends a frame that will lie at `offset` of the file.
pub(crate) fn append(out: &mut Vec<u8>, file: u64, offset: u64, payload: &[u8]) -> Result<Frame, Error> {
    let length = u32::try_from(payload.len()).ok().filter(|_| payload.len() <= PAYLOAD_BYTES_MAX);
    let (length, start) = (length.ok_or(Error::TooLarge { bytes: payload.len() })?, out.len());
    out.extend(length.to_le_bytes());
    out.extend_from_slice(payload);
    let checksum = xxh3_64_with_seed(&out[start..], file ^ offset);
    out.extend(checksum.to_le_bytes());
    Ok(Frame { offset, payload_bytes: length.into() })
}

const LENGTH_BYTES: usize = 4;
pub(crate) const OVERHEAD_BYTES: usize = LENGTH_BYTES + 8;
const PAYLOAD_BYTES_MAX: usize = 256 << 20;
