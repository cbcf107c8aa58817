//! Turns: what they commit, and what they report to a caller.
//!
//! These need a whole node. The crate `durable` has the other tests.

use clusterluck::Builder;
use clusterluck::durable::seams::hosting::HostingService;
use clusterluck::durable::{Error, Kind, SpawnError};
use clusterluck::genserver::{Cx, GenServer, HandleCall, Outcome, ReplyTo, Routes, Wire};
use clusterluck::sim::SECOND;
use serde::{Deserialize, Serialize};

use super::notebook::Step::Write;
use super::notebook::{App, Do, KIND, Notebook, Site, on_nodes, write};
use super::one_seed::in_a_world;
use crate::kinds::serve;

/// The next release of [`Notebook`].
#[derive(Default, Serialize, Deserialize)]
struct Newer(String);

impl Wire for Newer {
    const TAG: &'static str = Notebook::TAG;
    const VERSION: u16 = 2;
}

impl From<Notebook> for Newer {
    fn from(old: Notebook) -> Self {
        Self(old.lines.concat())
    }
}

impl GenServer for Newer {
    fn routes(routes: &mut Routes<Self>) {
        routes.call::<Do>();
    }
}

impl HandleCall<Do> for Newer {
    async fn call(&mut self, _: Do, reply: ReplyTo<Vec<String>>, _cx: &mut Cx<Self>) -> Outcome {
        self.0.push('!');
        reply.send(vec![self.0.clone()])
    }
}

#[test]
fn an_old_state_is_upgraded_and_a_newer_one_is_refused_and_kept() {
    in_a_world(|world| async move {
        let release = std::sync::Arc::new(std::sync::atomic::AtomicU32::new(0));
        let service = move |builder: Builder| {
            let is_newer = release.fetch_add(1, std::sync::atomic::Ordering::Relaxed) % 2 == 1;
            async move {
                if !is_newer {
                    return App::start(builder, |kind| kind).await;
                }
                let cluster = builder.start().await?;
                let store = cluster.open_store(Some("n1"), |same| same).await?;
                serve(&cluster, KIND, Kind::new(|_| Newer::default()).upgrade::<Notebook>())?;
                Ok(App { notes: store.kind(KIND), cluster, store })
            }
        };
        let site = Site::of(&world, world.start(1, service).await?).await?;
        let restart = || async {
            world.shutdown("n1").await;
            world.restart("n1");
            world.run_for(SECOND).await;
        };
        site.call("n1", "ada", [Write("a".into()), Write("b".into())]).await?;
        restart().await;
        assert_eq!(site.lines("n1", "ada").await, ["ab!"]);
        restart().await;
        let refused = site.call("n1", "ada", [Write("c".into())]).await;
        assert_eq!(refused, Err(Error::UnreadableState { tag: "notebook".into(), version: 2 }));
        restart().await;
        assert_eq!(site.lines("n1", "ada").await, ["ab!!"]);
        Ok(())
    });
}

#[test]
fn bad_names_and_messages_are_typed_errors() {
    on_nodes(1, |site| async move {
        site.on("n1", |app| async move {
            for kind in ["", "$mine", "a/b"] {
                // Only Python has a name that no constant has checked.
                let refused =
                    app.cluster.durable_service().declare(kind, Kind::<Notebook>::default()).unwrap_err();
                assert_eq!(refused, SpawnError::Name { kind: kind.into() });
            }
            let twice = serve(&app.cluster, KIND, |_: &str| Notebook::default()).unwrap_err();
            assert_eq!(twice, SpawnError::AlreadySpawned { kind: KIND.into() });
            assert!(matches!(app.key(&"k".repeat(256)).call(write("a")).await, Err(Error::Invalid { .. })));
            assert!(matches!(
                app.key("k").call(write("a")).idempotency_key("").await,
                Err(Error::Invalid { .. })
            ));
            assert!(matches!(
                app.key("k").cast(write(&"x".repeat(2 << 20))).await,
                Err(Error::TooLarge { .. })
            ));
            let unknown = app.store.kind::<Notebook>("other").key("k").call(write("a")).timeout(SECOND).await;
            assert!(matches!(unknown, Err(Error::UnknownKind { .. })), "{unknown:?}");
            let shards = app.cluster.open_store(None, |store| store.shards(3)).await.unwrap_err();
            assert!(shards.to_string().contains("a power of two"), "{shards}");
        })
        .await?;
        Ok(())
    });
}
