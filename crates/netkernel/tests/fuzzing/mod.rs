//! What the fuzz targets call, and what replays their inputs on stable: each takes any bytes and must return.
//!
//! Not part of the crate's interface.

#[cfg(test)]
#[expect(dead_code, reason = "the replay uses a part of it")]
#[path = "../common/certificates.rs"]
mod certificates;
mod credit;
mod keys;
mod pace;
mod pair;
mod stream;

use std::io;
use std::pin::Pin;
use std::sync::LazyLock;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use netcore::{Address, Refusal};
use tokio::io::{AsyncRead, ReadBuf};
use tokio::runtime::Runtime;

pub use self::credit::credit;
pub use self::keys::keys;
pub use self::pace::pace;
pub use self::pair::pair;
pub use self::stream::{hostile_stream, stream};
use crate::proto::credit::Grant;
use crate::proto::frame::{self, Frame};
use crate::proto::hello::{self, Answer, Finish, Goaway, Hello, Welcome};
use crate::proto::reassembly::{PartialKey, Reassembly};
use crate::security::{Cookie, Insecure, Noise, Open, RecordError, Security};
use crate::session::RecordReader;
use crate::transport::Connection;

/// Frames of a record: what decodes encodes back to an equal frame.
pub fn frames(data: &[u8]) {
    let mut record = Bytes::copy_from_slice(data);
    while let Ok(Some(frame)) = frame::take(&mut record) {
        let Frame { kind, flags, id, head, body } = &frame;
        let mut again = Vec::new();
        frame::put(&mut again, *kind, *flags, *id, head.as_ref(), body);
        let decoded = frame::take(&mut again.into());
        assert_eq!(decoded, Ok(Some(frame)));
    }
}

/// Records that arrive in pieces, whose sizes are the first bytes: the same records as if they had come at once.
pub fn records(data: &[u8]) {
    let (sizes, stream) = data.split_at(data.len().min(8));
    let whole = read_all(stream, &[]);
    assert_eq!(read_all(stream, sizes), whole);
}

fn read_all(stream: &[u8], sizes: &[u8]) -> Vec<Bytes> {
    let pieces = Pieces { rest: stream.to_vec(), sizes: sizes.to_vec(), turn: 0 };
    let mut reader = RecordReader::new(Box::new(pieces), Box::new(Unsealed));
    let mut records = Vec::new();
    while let Some(Ok((record, _))) = now(reader.next()) {
        records.push(record);
    }
    records
}

/// A handshake from either end, with and without security: an error or a channel, at once.
pub fn handshake(data: &[u8]) {
    let cookie: Cookie = "5a".repeat(32).parse().expect("a cookie is 64 digits");
    handshake_by(&Noise::new(&cookie), data);
    handshake_by(&Insecure, data);
}

/// A handshake from either end by this security: an error or a channel, at once.
pub fn handshake_by(security: &dyn Security, data: &[u8]) {
    let connection = || {
        let read = Pieces { rest: data.to_vec(), sizes: Vec::new(), turn: 0 };
        Connection::new(read, tokio::io::sink(), Address::new("fuzz", 1).expect("a good address"))
    };
    assert!(now(security.server(connection(), b"welcome".to_vec(), &|| {})).is_some());
    assert!(now(security.client(connection(), b"hello".to_vec())).is_some());
}

/// Bodies of control frames and handshake messages: what decodes encodes back to something that decodes alike.
pub fn control(data: &[u8]) {
    let body = Bytes::copy_from_slice(data);
    if let Some(grant) = Grant::decode(&body) {
        assert_eq!(Grant::decode(&grant.encode()), Some(grant));
    }
    let refused = Refusal::from_bytes(body);
    assert_eq!(Refusal::from_bytes(refused.to_bytes()), refused);
    if let Some(answer) = hello::decode::<Answer>(data) {
        assert_eq!(hello::decode(&hello::encode(&answer)), Some(answer));
    }
    if let Some(finish) = hello::decode::<Finish>(data) {
        assert_eq!(hello::decode(&hello::encode(&finish)), Some(finish));
    }
    if let Some(goaway) = hello::decode::<Goaway>(data) {
        assert_eq!(hello::decode(&hello::encode(&goaway)), Some(goaway));
    }
    let _hello: Option<Hello> = hello::decode(data);
    let _welcome: Option<Welcome> = hello::decode(data);
}

/// Parts of messages in any order, five bytes each: never more bytes are held than arrived, nor than the limit.
pub fn reassembly(data: &[u8]) {
    let mut parts = Reassembly::new(64, 128);
    for step in data.as_chunks::<5>().0 {
        let key = PartialKey { reply: step[1] & 1 == 1, id: u64::from(step[1] >> 5) };
        let body = vec![step[4]; usize::from(step[2] & 0x3f)];
        match step[0] % 4 {
            0 => drop(parts.begin(key, step[3], u64::from(step[3]), &body)),
            1 => parts.forget(key),
            last => {
                if let Ok(Some((total, whole))) = parts.proceed(key, &body, last == 2) {
                    assert_eq!(whole.len(), usize::from(total));
                }
            }
        }
        assert!(parts.held_bytes() <= 128);
    }
}

/// The outcome of a future that never has to wait.
fn now<T>(future: impl Future<Output = T>) -> Option<T> {
    // Reads that leave much room behind wait by a clock, too.
    static CLOCK: LazyLock<Runtime> = LazyLock::new(|| {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_time().build().expect("a runtime starts")
    });
    let _entered = CLOCK.enter();
    match std::pin::pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(outcome) => Some(outcome),
        Poll::Pending => None,
    }
}

/// Bytes that are read in pieces of the sizes given, in turn; all at once without any.
struct Pieces {
    rest: Vec<u8>,
    sizes: Vec<u8>,
    turn: usize,
}

impl AsyncRead for Pieces {
    fn poll_read(
        mut self: Pin<&mut Self>,
        _context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let wanted = match self.sizes.get(self.turn % self.sizes.len().max(1)) {
            Some(&size) => usize::from(size) + 1,
            None => usize::MAX,
        };
        self.turn += 1;
        let bytes = wanted.min(self.rest.len()).min(buffer.remaining());
        buffer.put_slice(&self.rest[..bytes]);
        self.rest.drain(..bytes);
        Poll::Ready(Ok(()))
    }
}

struct Unsealed;

impl Open for Unsealed {
    fn overhead_bytes(&self) -> usize {
        1
    }

    fn open(&mut self, _header: [u8; 2], record: &mut [u8]) -> Result<usize, RecordError> {
        record.len().checked_sub(1).ok_or(RecordError)
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::{KeyRing, Tls};

    /// Replays the inputs kept for a target, each also with every byte changed and cut short at every byte.
    fn replay(target: &str, run: impl Fn(&[u8])) {
        let folder = format!("{}/tests/corpus/{target}", env!("CARGO_MANIFEST_DIR"));
        let mut inputs = 0;
        for entry in std::fs::read_dir(&folder).unwrap() {
            let input = std::fs::read(entry.unwrap().path()).unwrap();
            run(&input);
            for index in 0..input.len().min(400) {
                run(&input[..index]);
                for change in [1, 0x80, 0xff] {
                    let mut changed = input.clone();
                    changed[index] ^= change;
                    run(&changed);
                }
            }
            inputs += 1;
        }
        assert!(inputs > 1, "{folder} holds {inputs} inputs");
    }

    #[test]
    fn inputs_of_the_frame_decoder() {
        replay("netkernel_frame", frames);
    }

    #[test]
    fn inputs_of_the_record_reader() {
        replay("netkernel_record", records);
    }

    #[test]
    fn inputs_of_the_handshake() {
        replay("netkernel_handshake", handshake);
    }

    #[tier::slow]
    #[test]
    fn inputs_of_the_handshake_of_tls() {
        let folder = certificates::Authority::new().folder(&["fuzz"]);
        let tls = Tls::client(&folder, &KeyRing::new(Cookie::generate().unwrap())).unwrap();
        replay("netkernel_tls", |data| handshake_by(&tls, data));
    }

    #[test]
    fn inputs_of_keys() {
        replay("netkernel_keys", keys);
    }

    #[test]
    fn inputs_of_the_control_bodies() {
        replay("netkernel_control", control);
    }

    #[test]
    fn inputs_of_the_reassembler() {
        replay("netkernel_reassembly", reassembly);
    }

    #[test]
    fn inputs_of_the_pair() {
        replay("netkernel_pair", pair);
    }

    #[test]
    fn inputs_of_the_pace() {
        replay("netkernel_pace", pace);
    }

    #[test]
    fn inputs_of_credit() {
        replay("netkernel_credit", credit);
    }

    #[test]
    fn inputs_of_streams() {
        replay("netkernel_stream", stream);
        replay("netkernel_stream", hostile_stream);
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: if cfg!(miri) { 5 } else { 2_000 }, ..ProptestConfig::default() })]

        #[test]
        fn a_stream_gives_what_was_written_or_an_error(events in vec(any::<u8>(), 0..400)) {
            stream(&events);
        }

        #[test]
        fn a_stream_stands_an_end_that_keeps_no_rule(frames in vec(any::<u8>(), 0..400)) {
            hostile_stream(&frames);
        }
    }
}
