//! An app on one node, through histories of deploys in which a rename could go unnoticed.

use std::sync::Arc;
use std::time::Duration;

use clusterluck::StartError;
use clusterluck::app::prelude::*;
use clusterluck::sim::{self, SECOND, Simulation};
use durable::{DataCheck, Error, OpenError};
use genserver::JsonRequest;
use tokio::time::Instant;

/// A build of the kind `parcels`, whose method `fill` stores these values.
macro_rules! build {
    ($name:ident { $($(#[$attribute:meta])* $field:ident: $of:ty = $value:expr),* }) => {
        mod $name {
            use super::*;

            #[derive(Default, Serialize, Deserialize, Wire)]
            pub(super) struct Parcel {
                grams: u32,
                $($(#[$attribute])* pub(super) $field: $of),*
            }

            #[clusterluck::server]
            impl Parcel {
                async fn fill(&mut self) {
                    self.grams += 1;
                    $(self.$field = $value;)*
                }
            }

            pub(super) fn app() -> App {
                App::new().server(Server::<Parcel>::named("parcels"))
            }
        }
    };
}

build!(plain {});
build!(held { held: Option<u32> = Some(7) });
build!(hold { hold: Option<u32> = Some(7) });
build!(held_text { held: Option<String> = None });
build!(aliased { #[serde(alias = "held")] hold: Option<u32> = Some(7) });
build!(noted { note: Option<u32> = None, stage: Noted = Noted::Held { note: Some(7) } });
build!(reasoned { note: Option<u32> = None, stage: Reasoned = Reasoned::New });
build!(staged { stage: Stage = Stage::Packed { by: 1 } });

#[derive(Default, Serialize, Deserialize)]
#[serde(tag = "type")]
pub(crate) enum Noted {
    #[default]
    New,
    Held {
        note: Option<u32>,
    },
}

#[derive(Default, Serialize, Deserialize)]
#[serde(tag = "type")]
pub(crate) enum Reasoned {
    #[default]
    New,
    Held {
        #[serde(skip_serializing_if = "Option::is_none")]
        reason: Option<u32>,
    },
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) enum Stage {
    #[default]
    New,
    Packed {
        by: u32,
    },
    Sent {
        at: u32,
    },
}

type Build = fn() -> App;
type Site = crate::simulated::Site<Started, Build>;

struct Started {
    node: Result<Node, StartError>,
    took: Duration,
}

fn on_a_node<F>(first: Build, test: impl Fn(Site) -> F + Copy + Send + Sync + 'static)
where
    F: Future<Output = ()> + Send + 'static,
{
    let start = |builder: Builder, build: Build| async move {
        let began = Instant::now();
        Ok(Started { node: build().start(builder).await, took: began.elapsed() })
    };
    let simulation = Simulation::new(move |world| async move {
        test(Site::with_setup(&world, 1, first, start).await?).await;
        sim::Result::Ok(())
    });
    simulation.self_check(0).run(0..1);
}

impl Site {
    /// Returns why the build is refused.
    async fn switch_to(&self, build: Build) -> Option<String> {
        self.world.run_for(SECOND).await;
        self.change_setup(|next| *next = build);
        self.world.shutdown("n1").await;
        self.world.restart("n1");
        let refusal = async |started: Arc<Started>| {
            assert!(started.took < 2 * SECOND, "the start took {:?}", started.took);
            match &started.node {
                Ok(_) => None,
                Err(StartError::Durable(OpenError::Refused { reason })) => Some(reason.clone()),
                Err(error) => panic!("{error}"),
            }
        };
        self.on("n1", refusal).await.unwrap()
    }

    async fn deploy(&self, build: Build) {
        assert_eq!(self.switch_to(build).await, None);
    }

    async fn assert_refuses(&self, build: Build, words: &str) {
        let reason = self.switch_to(build).await.expect("it is refused");
        assert!(reason.contains(words), "{reason}");
    }

    async fn with_store<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        body: impl FnOnce(durable::Caller) -> F + Send + 'static,
    ) -> T {
        let store = |started: &Started| started.node.as_ref().unwrap().durable_service().caller();
        self.on("n1", move |started| body(store(&started))).await.unwrap()
    }

    async fn fill(&self) {
        let fill = JsonRequest { tag: "fill".to_owned(), version: None, text: "null".to_owned() };
        let call = async |store: durable::Caller| store.kind::<()>("parcels").key("a").call_json(fill).await;
        self.with_store(call).await.unwrap().unwrap();
    }

    async fn migrate(&self) {
        self.with_store(async |store| store.kind::<()>("parcels").migrate().await).await.unwrap();
    }

    async fn patch(&self, json: &'static str) -> Result<(), Error> {
        self.with_store(async move |store| store.kind::<()>("parcels").key("a").patch(json).await).await
    }

    async fn check(&self, build: Build) -> DataCheck {
        self.with_store(async move |store| build().check_data(&store).await.unwrap()).await
    }
}

#[test]
fn a_lone_app_starts_at_once_or_fails_with_its_refusal() {
    on_a_node(held::app, async |site| {
        site.fill().await;
        site.deploy(held::app).await;
        site.assert_refuses(hold::app, "`held` is gone and `hold` is new").await;
        site.deploy(aliased::app).await;
    });
}

#[test]
fn a_field_of_a_build_that_was_rolled_back_cannot_be_renamed() {
    on_a_node(plain::app, async |site| {
        site.fill().await;
        site.deploy(held::app).await;
        site.fill().await;
        site.deploy(plain::app).await;
        site.assert_refuses(hold::app, "`held` is gone and `hold` is new").await;
    });
}

#[test]
fn a_rename_that_passed_without_keys_is_refused_once_a_rollback_has_stored_some() {
    let packets: Build = || App::new().server(Server::<held::Parcel>::named("packets"));
    for (renamed, words) in [(packets, "`packets` is new"), (hold::app, "`held` is gone")] {
        on_a_node(held::app, move |site| async move {
            site.deploy(renamed).await;
            site.deploy(held::app).await;
            site.fill().await;
            site.assert_refuses(renamed, words).await;
        });
    }
}

#[test]
fn a_removed_field_is_remembered_through_a_migration_which_keeps_its_value() {
    on_a_node(held::app, async |site| {
        site.fill().await;
        site.deploy(plain::app).await;
        site.migrate().await;
        site.assert_refuses(held_text::app, "`held` has changed").await;
        site.deploy(hold::app).await;
    });
}

#[test]
fn after_a_migration_the_old_name_can_go_and_the_new_one_cannot() {
    on_a_node(held::app, async |site| {
        site.fill().await;
        site.deploy(aliased::app).await;
        site.migrate().await;
        assert_eq!(site.check(held::app).await.unreadable, 1);
        site.assert_refuses(held::app, "the name `hold` is gone").await;
        site.deploy(hold::app).await;
    });
}

#[test]
fn the_check_finds_a_rename_in_a_tagged_enum_whatever_its_fields_are_called() {
    on_a_node(noted::app, async |site| {
        site.fill().await;
        assert_eq!(site.check(reasoned::app).await.renamed, 1);
        assert!(site.check(|| reasoned::app().retired("parcels.note")).await.is_clean());
    });
}

#[test]
fn after_a_rollback_over_an_alias_a_feed_and_an_index_do_not_take_the_field_for_empty() {
    const PARCELS: Server<held::Parcel> = Server::named("parcels");
    const BY_HOLD: Index<held::Parcel, u32> = PARCELS.index("by_hold", |parcel| Vec::from_iter(parcel.held));
    const LATER: Server<aliased::Parcel> = Server::named("parcels");
    const BY_LATER: Index<aliased::Parcel, u32> =
        LATER.index("by_hold", |parcel| Vec::from_iter(parcel.hold));
    let first: Build = || held::app().index(BY_HOLD).changes(PARCELS.changes());
    on_a_node(first, move |site| async move {
        site.fill().await;
        site.deploy(|| aliased::app().index(BY_LATER).changes(LATER.changes())).await;
        site.fill().await;
        site.deploy(first).await;
        let read = async |store: durable::Caller| {
            assert_eq!(store.get(BY_HOLD).range(..).take(9).await.unwrap(), [(7, "a".to_owned())]);
            let mut reader = store.get(PARCELS.changes());
            loop {
                match reader.next().await {
                    Ok(batch) => assert!(batch.changes.is_empty(), "it has read a parcel without its hold"),
                    Err(error) => return error,
                }
            }
        };
        let error = site.with_store(read).await;
        assert!(matches!(error, Error::UnreadableState { .. }), "{error}");
    });
}

#[test]
fn a_patch_replaces_a_variant_and_rejects_a_null_for_an_unknown_field() {
    on_a_node(staged::app, async |site| {
        site.fill().await;
        let error = site.patch(r#"{"stgae": null}"#).await.unwrap_err().to_string();
        assert!(error.contains("`stgae`"), "{error}");
        site.patch(r#"{"stage": {"Sent": {"at": 2}}}"#).await.unwrap();
        let shown = site.with_store(async |store| store.kind::<()>("parcels").key("a").inspect().await).await;
        assert_eq!(shown.unwrap().state.unwrap().json.unwrap(), r#"{"grams":1,"stage":{"Sent":{"at":2}}}"#);
    });
}
