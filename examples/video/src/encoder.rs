//! The task of the Rust worker. Run-length encoding stands in for a real codec.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::path::Path;

use clusterluck::worker::{Attempt, Failure};

use crate::upload::{Encoded, Video};

/// Compresses the file `frames` into the file `encoded`. An I/O error is retried.
pub(crate) fn encode(video: Video, attempt: &Attempt) -> Result<Encoded, Failure> {
    tracing::info!(run = attempt.run(), "encoding");
    let folder = Path::new("media").join(video.tenant).join(video.id);

    // A worker that is cut off may still run an earlier attempt. So each attempt writes its own file, and renames it.
    let partial = folder.join(format!("partial-{:x}", clusterluck::host::random()));
    let source = File::open(folder.join("frames"))?;
    let result = encode_frames(source, File::create(&partial)?, attempt);
    match result {
        Ok(_) => fs::rename(partial, folder.join("encoded"))?,
        Err(_) => fs::remove_file(partial)?,
    }
    result
}

fn encode_frames(source: File, mut target: File, attempt: &Attempt) -> Result<Encoded, Failure> {
    let mut source = BufReader::new(source);
    let mut encoded = Encoded { frames: 0, bytes: 0 };
    let mut frame = vec![0; FRAME_BYTES];
    while !source.fill_buf()?.is_empty() {
        attempt.check()?; // It fails after a timeout or a cancellation.
        match source.read_exact(&mut frame) {
            Ok(()) => {}
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => {
                return Err(Failure::permanent("the last frame is incomplete"));
            }
            Err(error) => return Err(error.into()),
        }
        let compressed = compress(&frame);
        target.write_all(&compressed)?;
        encoded.frames += 1;
        encoded.bytes += compressed.len() as u64;
        if encoded.frames.is_multiple_of(FRAMES_PER_REPORT) {
            attempt.emit_blocking(&encoded.frames)?;
        }
    }
    target.sync_all()?;
    Ok(encoded)
}

/// Pairs of a count and a pixel.
fn compress(frame: &[u8]) -> Vec<u8> {
    let mut pairs = Vec::new();
    for run in frame.chunk_by(|left, right| left == right) {
        for part in run.chunks(255) {
            pairs.push(part.len() as u8);
            pairs.push(part[0]);
        }
    }
    pairs
}

/// Grey pixels of one byte each.
const FRAME_BYTES: usize = 40 * 25;
/// A minute of video. Each report is a write on the nodes.
const FRAMES_PER_REPORT: u64 = 1_500;
