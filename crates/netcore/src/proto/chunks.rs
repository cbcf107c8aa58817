//! A byte queue that coalesces small chunks. Otherwise single bytes would take a hundred times their size, and each would pin
//! its read buffer.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};

#[derive(Debug, Default)]
pub(crate) struct Chunks {
    whole: VecDeque<Bytes>,
    /// Small ones after those, joined.
    joined: BytesMut,
    bytes: usize,
}

impl Chunks {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// How many pieces there are, but for small ones that are still being joined.
    #[inline]
    pub(crate) fn pieces(&self) -> usize {
        self.whole.len()
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    pub(crate) fn push(&mut self, chunk: Bytes) {
        self.bytes += chunk.len();
        if chunk.len() < JOINED_BYTES_MAX && self.joined.len() < JOINED_BYTES_MAX {
            self.joined.extend_from_slice(&chunk);
            return;
        }
        if !self.joined.is_empty() {
            self.whole.push_back(self.joined.split().freeze());
        }
        if chunk.len() < JOINED_BYTES_MAX {
            self.joined.extend_from_slice(&chunk);
        } else {
            self.whole.push_back(chunk);
        }
    }

    /// The next bytes, so many at most; `None` if there are none.
    pub(crate) fn pop(&mut self, bytes_max: usize) -> Option<Bytes> {
        let mut chunk = match self.whole.pop_front() {
            Some(chunk) => chunk,
            None if self.joined.is_empty() => return None,
            None => std::mem::take(&mut self.joined).freeze(),
        };
        if chunk.len() > bytes_max {
            self.whole.push_front(chunk.split_off(bytes_max));
        }
        self.bytes -= chunk.len();
        Some(chunk)
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }
}

/// Smaller chunks are copied.
const JOINED_BYTES_MAX: usize = 16 * 1_024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_come_out_as_they_went_in() {
        let mut chunks = Chunks::default();
        let sizes = [1, 2, 20_000, 5, 16_000, 16_000, 3, 70_000, 1];
        let mut all = Vec::new();
        for (number, size) in sizes.into_iter().enumerate() {
            let chunk = vec![number as u8; size];
            all.extend_from_slice(&chunk);
            chunks.push(chunk.into());
        }
        assert_eq!(chunks.bytes(), all.len());
        let mut popped = Vec::new();
        while let Some(chunk) = chunks.pop(9_000) {
            assert!(!chunk.is_empty() && chunk.len() <= 9_000);
            popped.extend_from_slice(&chunk);
        }
        assert!(popped == all && chunks.is_empty());
    }
}
