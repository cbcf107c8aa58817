//! Merges the write of a handler with a register, on a node that has the handler's type.

use bytes::Bytes;
use genserver::System;
use keyed::Key;
use shards::encode;

use crate::error::Error;
use crate::format::registers::{Put, Register};
use crate::format::wire::{Operation, Reply};
use crate::link::Link;
use crate::node::Node;
use crate::server::contain;

/// As [`ValueType::merge`](crate::format::value_type::ValueType::merge) returns it.
type Merged = Result<Option<Bytes>, String>;

/// `None` if neither this node nor the leader of `sender` has the type `writer`.
pub(super) async fn merge(
    (link, system): (&Link, &System),
    writer: u64,
    sender: &Key,
    register: &Register,
    put: &Put,
) -> Option<Merged> {
    if let Some(of) = link.writer_type(writer) {
        return Some(of.merge(system, register, put));
    }
    let Some(client) = link.client() else { return Some(Err("the leader has stepped down".to_owned())) };
    let operation = Operation::MergeRegister { writer, register: encode(register), put: encode(put) };
    Box::pin(client.ask_about(sender, &operation)).await.unwrap_or_else(|error| {
        Some(Err(format!("the leader of `{sender}` could not merge its write: {error}")))
    })
}

/// It reads no row and needs no turn, so it waits for no commit and cannot deadlock with the sender.
pub(crate) fn answer(node: &Node, writer: u64, register: &[u8], put: &[u8]) -> Reply {
    let (Ok(register), Ok(put)) = (postcard::from_bytes(register), postcard::from_bytes(put)) else {
        return Reply::Failed(Error::invalid("the write or the register is malformed"));
    };
    let merged: Option<Merged> = node
        .writer_type(writer)
        .map(|of| contain(|| of.merge(&node.system, &register, &put)).map_err(|error| error.to_string())?);
    Reply::done(&merged)
}
