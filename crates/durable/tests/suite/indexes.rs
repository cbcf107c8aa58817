//! Indexes: in turns, while they are built, and across builds that lack them.

use std::sync::Arc;

use durable::{Error, Kind, Query, SpawnError, Store};
use sim::SECOND;

use super::builds::{Site, on_build, through_a_backup};
use super::shelf::Step::{Fail, Label, Stop};
use super::shelf::{KIND, Shelf, build, kind};

fn indexed() -> Kind<Shelf> {
    kind().index("labels", |shelf: &Shelf| {
        if shelf.labels.iter().any(|(name, _)| name == "panic") {
            // Past the panic hook, which would fail the simulation.
            std::panic::resume_unwind(Box::new("on purpose"));
        }
        shelf.labels.clone()
    })
}

fn query(store: &Store) -> Query<(String, u8), String> {
    store.kind::<Shelf>(KIND).index("labels")
}

async fn label(site: &Site, key: &str, labels: &[(&str, u8)]) -> Result<(), Error> {
    site.call(key, [Label(labels.iter().map(|(name, rank)| ((*name).to_owned(), *rank)).collect())])
        .await
        .map(drop)
}

/// Each entry as its label, rank and key.
async fn entries(site: &Site) -> Result<Vec<String>, Error> {
    let entries = site.with(async |store| query(&store).take(1_000).await).await?;
    Ok(entries.into_iter().map(|((name, rank), key)| format!("{name}{rank}{key}")).collect())
}

#[test]
fn an_index_follows_committed_turns_deletes_and_expiry() {
    on_build(1, build(|| indexed().delete_after(20 * SECOND)), |site| async move {
        for (key, rank) in ["a", "b", "c", "d"].into_iter().zip([3, 1, 2, 1]) {
            label(&site, key, &[("x", rank)]).await?;
        }
        assert_eq!(entries(&site).await?, ["x1b", "x1d", "x2c", "x3a"]);
        label(&site, "b", &[("y", 0), ("w", 5)]).await?;
        site.call("c", [Stop]).await?;
        site.call("d", [Label(Vec::new()), Fail]).await.unwrap_err();
        assert_eq!(entries(&site).await?, ["w5b", "x1d", "x3a", "y0b"]);
        site.world.run_for(60 * SECOND).await;
        assert_eq!(entries(&site).await?, [""; 0]);
        Ok(())
    });
}

#[test]
fn a_query_merges_the_shards_in_both_directions_and_resumes_at_a_cursor() {
    on_build(1, build(indexed), |site| async move {
        for rank in 0..40 {
            label(&site, &format!("k{rank}"), &[("x", rank), ("x\0", rank), ("y", 0)]).await?;
        }
        site.with(async |store| {
            let ranks = |page: Vec<((String, u8), String)>| {
                Vec::from_iter(page.into_iter().map(|((_, rank), _)| rank))
            };
            let mut newest = query(&store).prefix("x").rev();
            assert_eq!(ranks(newest.take(3).await?), [39, 38, 37]);
            let rest = query(&store).prefix("x").rev().after(&newest.cursor().unwrap()).take(99).await?;
            assert_eq!(ranks(rest), Vec::from_iter((0..37).rev()));
            assert_eq!(
                ranks(query(&store).range(("x".into(), 38)..=("x\0".into(), 1)).take(9).await?),
                [38, 39, 0, 1]
            );
            assert_eq!(query(&store).prefix(&("y", 0)).take(99).await?.len(), 40);
            let misspelt = store.kind::<Shelf>(KIND).index::<u8>("lables").timeout(SECOND).next().await;
            assert!(matches!(misspelt, Err(Error::IndexIncomplete { .. })), "{misspelt:?}");
            let twice = durable::names::Server::named("twice").check(&indexed().index("labels", |_| Some(1)));
            assert!(matches!(twice, Err(SpawnError::Declaration { .. })));
            Ok(())
        })
        .await
    });
}

#[test]
fn an_index_is_built_later_and_again_after_a_build_without_it_has_written() {
    on_build(1, build(kind), |site| async move {
        for key in ["a", "b", "c"] {
            label(&site, key, &[("x", 1)]).await?;
        }
        site.switch_to(build(indexed)).await;
        assert_eq!(entries(&site).await?, ["x1a", "x1b", "x1c"]);
        site.switch_to(build(kind)).await;
        site.call("c", [Stop]).await?;
        assert_eq!(entries(&site).await?, ["x1a", "x1b"], "it is exact until this build writes a state");
        label(&site, "a", &[("y", 2)]).await?;
        assert!(matches!(entries(&site).await, Err(Error::IndexIncomplete { .. })));
        site.switch_to(build(indexed)).await;
        assert_eq!(entries(&site).await?, ["x1b", "y2a"]);
        Ok(())
    });
}

#[test]
fn no_entry_outlives_a_state_that_a_build_without_the_index_has_changed_or_deleted() {
    on_build(1, build(indexed), |site| async move {
        for key in ["changed", "deleted", "kept", "recreated", "rewritten"] {
            label(&site, key, &[("x", 1)]).await?;
        }
        site.switch_to(build(kind)).await;
        // Its first write drops the index of a shard. The keys there still list their old entries.
        label(&site, "changed", &[("y", 2)]).await?;
        label(&site, "rewritten", &[("z", 3)]).await?;
        for key in ["deleted", "recreated", "rewritten"] {
            site.call(key, [Stop]).await?;
        }
        label(&site, "recreated", &[("x", 1)]).await?;
        site.switch_to(build(indexed)).await;
        assert_eq!(entries(&site).await?, ["x1kept", "x1recreated", "y2changed"]);

        // The entries of the second build are deleted too, by a build that does not know them.
        site.switch_to(build(kind)).await;
        for key in ["changed", "kept", "recreated"] {
            site.call(key, [Stop]).await?;
        }
        assert_eq!(entries(&site).await?, [""; 0]);
        Ok(())
    });
}

#[test]
fn an_index_function_that_panics_fails_its_turn_or_is_reported_and_other_keys_go_on() {
    on_build(1, build(kind), |site| async move {
        label(&site, "a", &[("panic", 0)]).await?;
        site.switch_to(build(indexed)).await;
        label(&site, "b", &[("x", 1)]).await?;
        let refusal = label(&site, "b", &[("panic", 0)]).await.unwrap_err();
        assert!(matches!(&refusal, Error::RolledBack { reason } if reason.contains("`labels`")), "{refusal}");
        assert!(matches!(label(&site, "b", &[("x", 0); 65]).await, Err(Error::RolledBack { .. })));
        assert!(matches!(entries(&site).await, Err(Error::IndexIncomplete { .. })));
        assert!(site.problems().await.contains("shelves/a"));
        assert!(!site.with(async |store| store.catalog().await).await?.kinds[0].indexes[0].is_complete);
        label(&site, "a", &[("x", 2)]).await?;
        site.world.run_for(6 * SECOND).await;
        assert_eq!(entries(&site).await?, ["x1b", "x2a"]);
        assert!(site.with(async |store| store.catalog().await).await?.kinds[0].indexes[0].is_complete);
        assert!(!site.problems().await.contains("shelves/a"));
        Ok(())
    });
}

#[test]
fn a_restored_store_builds_its_indexes() {
    let fill = async |site: Arc<Site>| {
        label(&site, "a", &[("x", 2)]).await?;
        label(&site, "b", &[("x", 1)]).await?;
        Ok(())
    };
    through_a_backup((build(indexed), build(indexed)), 4, fill, async |site| {
        assert_eq!(entries(&site).await?, ["x1b", "x2a"]);
        Ok(())
    });
}
