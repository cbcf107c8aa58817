//! Starts a released program that serves an `Api`. No test of the release builds its routes, and `router` can reject them.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;

use anyhow::Result;
use testkit::{PATIENCE, Process, until};

/// The page whose first example is such a program.
pub(super) const PAGE: &str = "docs/pages/http.md";
/// What that example listens at.
pub(super) const PAGE_ADDRESS: &str = "127.0.0.1:8000";
/// The package that is one, with the arguments `node <address>`.
pub(super) const PACKAGE: &str = "examples/video";

/// Runs the command in a new folder until it answers a request at `address`. The inner error is its log.
pub(super) fn answers(command: &mut Command, address: &str) -> Result<Result<(), String>> {
    let folder = tempfile::tempdir()?;
    fs::write(folder.path().join("tokens.json"), "{}")?;
    command.current_dir(&folder).env("CLUSTERLUCK_LISTEN", "127.0.0.1:0");
    let mut server = Process::node(command, &folder.path().join("log"))?;
    let has_answered = until(PATIENCE, || match server.status() {
        Some(_) => Ok(false),
        None => describes_itself(address),
    });
    Ok(if has_answered.unwrap_or(false) { Ok(()) } else { Err(server.log()) })
}

fn describes_itself(address: &str) -> Result<bool> {
    let mut connection = TcpStream::connect(address)?;
    connection.set_read_timeout(Some(PATIENCE))?;
    write!(connection, "GET /api/openapi.json HTTP/1.1\r\nHost: {address}\r\n\r\n")?;
    let mut status = [0; 12];
    connection.read_exact(&mut status)?;
    Ok(status == *b"HTTP/1.1 200")
}
