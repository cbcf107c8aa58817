//! What the store keeps only for a time, or only up to a size.
//!
//! These need a whole node. The crate `durable` has the other tests.

use clusterluck::Builder;
use clusterluck::durable::Error;
use clusterluck::sim::SECOND;

use super::notebook::Step::{Clear, Send, Write};
use super::notebook::{App, Do, KIND, Notebook, Site, write};
use super::one_seed::in_a_world;
use crate::kinds::serve;

#[tier::slow]
#[test]
fn a_full_outbox_rejects_turns_that_send_and_loses_none_that_it_has_taken() {
    in_a_world(|world| async move {
        let service = |builder: Builder| async {
            let cluster = builder.start().await?;
            let store = cluster.open_store(Some("n1"), |store| store.shards(8).copies(1)).await?;
            Ok(App { notes: serve(&cluster, KIND, |_: &str| Notebook::default())?, cluster, store })
        };
        let site = Site::of(&world, world.start(2, service).await?).await?;
        let mut keys = std::collections::BTreeMap::new();
        for key in (0..32).map(|key: u32| key.to_string()) {
            keys.insert(site.leader("n1", &key).await.0, key);
        }
        let (source, target) = (&keys["n1"], &keys["n2"]);
        world.kill("n2");
        // A large message that leaves a small state.
        let letter = Do(vec![super::notebook::Step::FailWhile("x".repeat(1_000_000)), Write("got".into())]);
        let mut accepted = 0;
        let refusal = loop {
            match site.call("n1", source, [Send(target.clone(), letter.clone())]).await {
                Ok(_) if accepted < 100 => accepted += 1,
                result => break result,
            }
        };
        assert_eq!((accepted, refusal), (67, Err(Error::Overloaded)));
        site.call("n1", source, [Clear, Write("a turn that sends nothing".into())]).await?;
        site.call("n1", source, [Send(source.clone(), write("to a shard that keeps up"))]).await?;
        world.restart("n2");
        world.run_for(30 * SECOND).await;
        assert_eq!(site.lines("n1", target).await.len(), accepted);
        site.call("n1", source, [Send(target.clone(), write("more"))]).await?;
        Ok(())
    });
}
