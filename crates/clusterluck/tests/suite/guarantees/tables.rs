//! Both sides of a partition.

use clusterluck::Builder;
use clusterluck::sim::SECOND;
use clusterluck::table::{Copies, Table};

use super::in_a_world;

#[test]
fn in_a_partition_the_side_with_a_quorum_reads_and_writes_and_the_other_fails() {
    in_a_world(|world| async move {
        let shop = |builder: Builder| async { Ok(builder.start().await?.table("stock").open().await?) };
        let nodes = world.start::<_, Table<u64>, _>(3, shop).await?;
        let set = |node, value| nodes.on(node, move |stock| async move { stock.set("tea", value).await });
        let get =
            |node, copies| nodes.on(node, move |stock| async move { stock.get("tea").copies(copies).await });
        world.run_for(2 * SECOND).await;
        nodes.on("n1", |stock| async move { stock.set("tea", 1).copies(Copies::All).await }).await??;

        world.partition(["n3"]);
        // Before the nodes have noticed the partition, and after.
        for value in [2, 3] {
            let (majority, minority) = tokio::join!(set("n1", value), set("n3", 100));
            majority??;
            minority?.unwrap_err();
            assert_eq!(get("n2", Copies::Majority).await??, Some(value));
            get("n3", Copies::Majority).await?.unwrap_err();
            world.run_for(5 * SECOND).await;
        }
        assert_eq!(get("n3", Copies::One).await??, Some(1));

        world.settle(SECOND).await?;
        assert_eq!(nodes.on("n3", |stock| async move { stock.read("tea").await }).await??.values(), [3]);
        Ok(())
    });
}
