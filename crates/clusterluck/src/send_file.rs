//! The message that sends a file.

use genserver::{Request, Wire};
use serde::{Deserialize, Serialize};

/// Asks a gen_server to accept a file, whose bytes follow on a stream. `clusterluck send` sends it.
///
/// The server opens the stream with its reply ([`ReplyTo::open`](genserver::ReplyTo::open)), or replies with an error. It reads
/// to the end of the stream, and confirms receipt by closing its own direction. It may first write up to 4 KiB of text, which
/// `clusterluck send` prints.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SendFile {
    /// The file's name, without its directory. This is untrusted input.
    pub name: String,
    /// The file's length, according to its sender.
    pub bytes: u64,
}

impl Request for SendFile {
    type Reply = Result<(), String>;
}

impl Wire for SendFile {
    const TAG: &'static str = "send-file";
}
