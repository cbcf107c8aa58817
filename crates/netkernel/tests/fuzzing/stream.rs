//! A byte stream at both its ends, and one whose other end keeps no rule.

use std::collections::VecDeque;
use std::sync::LazyLock;

use bytes::Bytes;
use netcore::StreamError;
use netcore::internal::{Part, Signal, Stream, decode_reason, encode_reason};

/// Events of two bytes each: either end writes, reads, sends, receives, finishes or gives up, in any order. What is read is what was
/// written, an end of it is its end, no end keeps more than its limits, and none takes the other for one that breaks the protocol.
/// At last both read and write on: then nothing waits for ever.
pub fn stream(data: &[u8]) {
    let mut ends = [End::new(Stream::of_callee()), End::new(Stream::of_caller())];
    for event in data.as_chunks::<2>().0 {
        let end = usize::from(event[0] & 1);
        let bytes = usize::from(event[1]) * 300;
        match (event[0] >> 1) % 8 {
            0 | 1 => ends[end].write(bytes),
            2 | 3 => ends[end].read(),
            4 => ends[end].send(bytes),
            5 => carry(&mut ends, end, 1),
            6 => ends[end].stream.finish().unwrap_or_default(),
            _ if event[1] == 0 => ends[end].stream.abort(StreamError::Idle),
            _ if event[1] == 1 => ends[end].release(),
            _ => carry(&mut ends, end, usize::MAX),
        }
        ends.iter().for_each(End::check);
    }
    for end in &mut ends {
        end.stream.finish().unwrap_or_default();
    }
    for _turn in 0..20 {
        for end in [0, 1] {
            ends[end].read();
            ends[end].send(usize::MAX);
            carry(&mut ends, end, usize::MAX);
        }
    }
    for end in &ends {
        let is_done = end.has_read_all || end.fault.is_some() || end.is_released;
        assert!(is_done && !end.stream.has_part(), "it waits for ever");
    }
    for end in [0, 1] {
        if ends[end].has_read_all {
            assert_eq!(ends[end].read_bytes, ends[1 - end].written_bytes, "an end before the end");
        }
    }
}

/// Frames of two bytes each from an end that keeps no rule, to one that reads and writes now and then. It holds no more than it said.
pub fn hostile_stream(data: &[u8]) {
    let reason = decode_reason(data);
    assert_eq!(decode_reason(&encode_reason(&reason)), reason);
    for mut stream in [Stream::of_callee(), Stream::of_caller()] {
        for frame in data.as_chunks::<2>().0 {
            let bytes = usize::from(frame[1]) * 254;
            match frame[0] % 8 {
                0..4 => stream.came(vec![0; bytes].into(), frame[0] >= 0xf8),
                4 => stream.told(Signal::Window(u64::from(frame[1]) << 56)),
                5 if frame[1] == 0 => stream.told(Signal::Abort(StreamError::Dropped)),
                5 => drop(stream.read()),
                6 if stream.may_write() == Some(Ok(())) => stream.write(vec![0; bytes].into()),
                _ => drop((stream.signal(&mut 0), stream.part(usize::MAX))),
            }
            assert!(stream.held_bytes() <= HELD_MAX);
        }
    }
}

struct End {
    stream: Stream,
    sent: VecDeque<Frame>,
    written_bytes: usize,
    read_bytes: usize,
    has_read_all: bool,
    fault: Option<StreamError>,
    is_released: bool,
}

enum Frame {
    Part(Part),
    Signal(Signal),
}

impl End {
    fn new(stream: Stream) -> Self {
        let (sent, fault) = (VecDeque::new(), None);
        let (written_bytes, read_bytes, has_read_all, is_released) = (0, 0, false, false);
        Self { stream, sent, written_bytes, read_bytes, has_read_all, fault, is_released }
    }

    fn write(&mut self, bytes: usize) {
        if self.is_released || self.stream.may_write() != Some(Ok(())) {
            return;
        }
        let start = self.written_bytes % PERIOD;
        self.stream.write(PATTERN.slice(start..start + bytes));
        self.written_bytes += bytes;
    }

    fn read(&mut self) {
        while let Some(read) = self.stream.read().filter(|_| !self.is_released && !self.has_read_all) {
            match read {
                Ok(chunk) if chunk.is_empty() => self.has_read_all = true,
                Ok(chunk) => {
                    assert!(self.fault.is_none(), "bytes after an error");
                    assert_eq!(
                        usize::from(chunk[0]),
                        self.read_bytes % PERIOD,
                        "bytes were lost or came twice"
                    );
                    self.read_bytes += chunk.len();
                }
                Err(fault) => {
                    assert_ne!(fault, StreamError::Protocol);
                    self.fault = Some(fault);
                    return;
                }
            }
        }
    }

    fn send(&mut self, bytes_max: usize) {
        while let Some(signal) = self.stream.signal(&mut 0) {
            self.sent.push_back(Frame::Signal(signal));
        }
        while let Some(part) = self.stream.part(bytes_max.clamp(1, PART_MAX)) {
            self.sent.push_back(Frame::Part(part));
        }
    }

    fn release(&mut self) {
        if !std::mem::replace(&mut self.is_released, true) {
            self.stream.release();
        }
    }

    fn check(&self) {
        assert!(self.stream.held_bytes() <= HELD_MAX, "{}", self.stream.held_bytes());
    }
}

/// So many frames of this end arrive at the other.
fn carry(ends: &mut [End; 2], from: usize, frames: usize) {
    let frames = frames.min(ends[from].sent.len());
    let arriving: Vec<_> = ends[from].sent.drain(..frames).collect();
    for frame in arriving {
        match frame {
            Frame::Part(part) => ends[1 - from].stream.came(part.body, part.is_last),
            Frame::Signal(signal) => ends[1 - from].stream.told(signal),
        }
    }
}

/// Bytes that say where they are.
static PATTERN: LazyLock<Bytes> =
    LazyLock::new(|| (0..PERIOD + 255 * 300).map(|place| (place % PERIOD) as u8).collect());
const PERIOD: usize = 251;
const PART_MAX: usize = 64_900;
/// A window and one part of what comes, and what may be written and one chunk.
const HELD_MAX: usize = (64 << 10) + PART_MAX + (256 << 10) + 255 * 300;
