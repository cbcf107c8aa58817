//! Passes arbitrary messages to a voter, for the tests here and for the fuzz target.
#![expect(clippy::unwrap_used, reason = "test support fails by panicking")]

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use lock::{Service, Voters};
use netkernel::{Address, Config, Kernel, MemoryNetwork, Net, NodeId, Noise};

/// Sends the messages, which `|` separates, to a new sole voter. `@TO` stands for its number. Returns whether it answered all.
pub(crate) fn inbox(messages: &[u8]) -> bool {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.unwrap().block_on(async {
        let (here, cookie) = (NodeId::new("here").unwrap(), "0".repeat(64).parse().unwrap());
        let config =
            Config::builder(here.clone(), Noise::new(&cookie)).listen(Address::new("here", 0).unwrap());
        let kernel = Kernel::bind(config.transport(MemoryNetwork::new().host("here")).build().unwrap());
        let kernel = kernel.await.unwrap();
        let service = Service::new(Arc::new(kernel.clone()), None);
        kernel.serve(service.dispatch());
        let locks = service.open(&Voters::new(["here"]).unwrap(), 10 * SECOND, 10 * SECOND).await.unwrap();

        let call = |message: Bytes| kernel.call(&here, &lock::server_name(), message, SECOND);
        let standing = call(Bytes::from_static(WHO)).await.unwrap();
        let (_variant, voter): (u8, u64) = postcard::from_bytes(&standing).unwrap();
        let mut are_answered = true;
        for message in messages.split(|byte| *byte == b'|') {
            let message = match message.strip_prefix(b"\0@TO") {
                Some(rest) => [&postcard::to_vec(&(0_u8, voter)).unwrap(), rest].concat().into(),
                None => Bytes::copy_from_slice(message),
            };
            are_answered &= call(message).await.is_ok();
        }
        // A valid message may depose the voter, so an error is allowed.
        drop(locks.status(None).await);
        service.shutdown().await;
        kernel.shutdown(Duration::ZERO).await;
        are_answered
    })
}

const WHO: &[u8] = &[1];
const SECOND: Duration = Duration::from_secs(1);
