//! Registers: conditions, scans and watches.
//!
//! These need a whole node. The crate `durable` has the other tests.

use clusterluck::client;
use clusterluck::durable::{Error, Version};

use super::notebook::on_nodes;

#[test]
fn a_condition_holds_for_one_writer_and_no_version_returns() {
    on_nodes(3, |site| async move {
        let clients =
            site.world.start(1, |builder: client::Builder| async { Ok(builder.connect().await?) }).await?;
        let test = |client: std::sync::Arc<clusterluck::Client>| async move {
            let numbers = client.durable_store().registers::<u64>("numbers");
            assert_eq!(numbers.get("n").await?.version(), Version::ABSENT);
            let first = numbers.set("n", 1).if_absent().await?;
            assert_eq!(numbers.set("n", 2).if_absent().await, Err(Error::Conflict { current: first }));
            let (one, other) =
                tokio::join!(numbers.set("n", 3).if_version(first), numbers.set("n", 4).if_version(first));
            assert!(one.is_ok() != other.is_ok(), "{one:?} {other:?}");
            let read = numbers.get("n").await?;
            assert_eq!(read.value(), Some(if one.is_ok() { &3 } else { &4 }));
            assert!(matches!(numbers.remove("n").if_version(first).await, Err(Error::Conflict { .. })));
            assert!(matches!(
                client.durable_store().registers::<String>("numbers").get("n").await,
                Err(Error::UnreadableState { .. })
            ));
            numbers.remove("n").if_version(read.version()).await?;
            assert_eq!(numbers.get("n").await?.into_value(), None);
            assert!(numbers.set("n", 1).await? > read.version());
            Ok::<_, Error>(())
        };
        Ok(clients.on("c1", test).await??)
    });
}
