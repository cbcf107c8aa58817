//! A fixed list of members.

use shards::{FixedMembers, Settings};
use sim::{MeshNode, SECOND};

use crate::site::{Site, in_a_world, member, register};
use crate::store::Node;

#[test]
fn leaders_are_spread_over_the_list_and_a_lost_disk_is_rebuilt() {
    in_a_world(|world| async move {
        let nodes = world.start(4, |node| member(node, Settings::default().shards(4))).await?;
        let site = Site::new(&world, nodes);
        site.append("n2", "tea", "first").await?;
        world.run_for(3 * SECOND).await;
        world.lose_disk("n1");
        world.restart("n1");
        world.run_for(10 * SECOND).await;
        let shards = site.status("n1").await.shards;
        let leaders: Vec<_> = shards.iter().map(|shard| shard.leader.as_ref().unwrap().as_str()).collect();
        assert_eq!(leaders, ["n1", "n2", "n3", "n4"]);
        assert_eq!(site.lines("n1", "tea").await, ["first"]);
        Ok(())
    });
}

#[test]
fn a_member_rejoins_after_its_clock_was_set_back() {
    in_a_world(|world| async move {
        let site = Site::start(&world, Settings::default()).await?;
        world.crash("n2");
        world.set_clock_behind("n2", 86_400 * SECOND);
        world.restart("n2");
        world.crash("n3");
        assert_eq!(site.append("n1", "tea", "first").await?, ["first"]);
        Ok(())
    });
}

#[test]
fn a_list_without_this_node_or_with_an_id_twice_is_rejected() {
    in_a_world(|world| async move {
        let program = |node: MeshNode| async move {
            let kernel = node.bind().await?;
            for count in [0, 2] {
                let error =
                    FixedMembers::connect(&kernel, &vec![node.members().remove(0); count]).unwrap_err();
                assert_eq!(
                    error.to_string(),
                    format!("`n1` is in the list of members {count} times: expected once")
                );
            }
            register(node, kernel);
            Ok(())
        };
        world.start(1, program).await.map(drop)
    });
}

#[test]
fn a_first_call_after_a_shutdown_names_the_cause() {
    in_a_world(|world| async move {
        let program = async |node: MeshNode| {
            let kernel = node.bind().await?;
            let opened = Node::open(&kernel, &node.members(), "/data".as_ref(), Settings::default()).await?;
            register(node, kernel.clone());
            Ok((kernel, opened))
        };
        let nodes = world.start(1, program).await?;
        world.run_for(SECOND).await;
        let call = nodes.on("n1", |node| async move {
            node.0.shutdown(SECOND).await;
            node.1.get("tea").await
        });
        let error = call.await?.unwrap_err().to_string();
        assert!(error.contains("has shut down, or was dropped"), "{error}");
        Ok(())
    });
}
