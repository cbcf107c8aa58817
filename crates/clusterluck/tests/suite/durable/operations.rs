//! Founding, failover, changes of members and broken disks.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use clusterluck::durable::{Archive, Error, Rule, Settings, restore};
use clusterluck::genserver::Executed;
use clusterluck::sim::{self, SECOND};
use clusterluck::{Builder, Client};

use super::notebook::Step::{Sleep, Write, WriteResource};
use super::notebook::{App, Do, KIND, Notebook, Site, on_nodes, write};
use super::one_seed::in_a_world;
use crate::kinds::serve;

const KEYS: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];

async fn fill(site: &Site, node: &str) -> Result<(), Error> {
    for key in KEYS {
        site.call(node, key, [Write(key.into())]).await?;
    }
    Ok(())
}

async fn assert_filled(site: &Site, node: &str) {
    for key in KEYS {
        assert_eq!(site.lines(node, key).await, [key]);
    }
}

async fn until_ready(site: &Site, node: &str) {
    for _ in 0..100 {
        site.world.run_for(SECOND / 5).await;
        if site.on(node, |app| async move { app.cluster.health().await.obstacles.is_empty() }).await
            == Ok(true)
        {
            return;
        }
    }
    panic!("{node} is not ready: {:?}", site.on(node, |app| async move { app.cluster.health().await }).await);
}

async fn client(builder: clusterluck::client::Builder) -> sim::Result<Client> {
    Ok(builder.connect().await?)
}

/// How long the next call takes after a fault of its leader.
async fn failover(site: &Site, fault: impl FnOnce(&str)) -> Result<Duration, Error> {
    let (leader, other) = site.leader("n1", "ada").await;
    site.call(&other, "ada", [Write("before".into())]).await?;
    let began = site.world.elapsed();
    fault(&leader);
    assert_eq!(site.call(&other, "ada", [Write("after".into())]).await?, ["before", "after"]);
    Ok(site.world.elapsed() - began)
}

#[test]
fn a_killed_leader_is_replaced_within_a_second() {
    on_nodes(3, |site| async move {
        let took = failover(&site, |leader| site.world.kill(leader)).await?;
        assert!(took <= SECOND, "{took:?}");
        Ok(())
    });
}

#[test]
fn a_leader_that_is_cut_off_is_replaced_within_three_seconds_and_serves_nobody() {
    on_nodes(3, |site| async move {
        let (leader, _) = site.leader("n1", "ada").await;
        let took = failover(&site, |leader| site.world.partition([leader])).await?;
        assert!(took <= 3 * SECOND, "{took:?}");
        let read =
            site.on(&leader, |app| async move { app.store.registers::<u64>("numbers").get("a").await });
        let (call, read) = tokio::join!(site.call(&leader, "ada", []), read);
        for error in [call.unwrap_err(), read?.unwrap_err()] {
            assert!(matches!(error, Error::Unknown { .. } | Error::Unavailable { .. }), "{error}");
        }
        Ok(())
    });
}

#[test]
fn a_leader_that_is_paused_in_a_turn_is_replaced_and_commits_nothing_when_it_resumes() {
    on_nodes(3, |site| async move {
        let (leader, other) = site.leader("n1", "ada").await;
        // Its caller is paused too, so the turn has not been cancelled when the leader resumes.
        let interrupted = site.on(&leader, |app| async move {
            app.key("ada").call(Do(vec![Sleep(SECOND), WriteResource])).timeout(60 * SECOND).await
        });
        let pause = async {
            site.world.run_for(SECOND / 2).await;
            site.world.pause(&leader);
            let written = site.call(&other, "ada", [WriteResource]).await;
            site.world.resume(&leader);
            written
        };
        let (interrupted, written) = tokio::join!(interrupted, pause);
        // The resource is the id of the node that runs the handler.
        let (written, lines) = (written?, interrupted??);
        assert!(written.len() == 1 && written[0] != leader, "{written:?}");
        assert!(lines.len() == 2 && lines[0] == written[0], "{lines:?}");
        assert_eq!(site.lines(&leader, "ada").await, lines);
        Ok(())
    });
}

#[test]
fn no_call_fails_or_waits_long_in_a_rolling_restart() {
    on_nodes(3, |site| async move {
        let clients = site.world.start(1, client).await?;
        let (world, calls) = (site.world.clone(), Arc::new(AtomicU64::new(0)));
        let counted = Arc::clone(&calls);
        clients.each(move |client| {
            let (world, calls) = (world.clone(), Arc::clone(&counted));
            async move {
                loop {
                    let (began, number) = (world.elapsed(), calls.fetch_add(1, Ordering::Relaxed));
                    let written = client
                        .durable_store()
                        .registers::<u64>("numbers")
                        .set(&(number % 16).to_string(), number)
                        .await;
                    world.always(
                        written.is_ok() && world.elapsed() - began < SECOND / 2,
                        "every call succeeds quickly",
                    );
                    world.run_for(SECOND / 50).await;
                }
            }
        });
        for node in site.world.members() {
            let before = calls.load(Ordering::Relaxed);
            site.world.shutdown(&node).await;
            site.world.restart(&node);
            until_ready(&site, &node).await;
            assert!(calls.load(Ordering::Relaxed) > before + 1, "no call ended while {node} restarted");
        }
        Ok(())
    });
}

#[tier::slow]
#[test]
fn every_disk_can_be_lost_in_turn_if_each_node_is_ready_before_the_next() {
    on_nodes(3, |site| async move {
        fill(&site, "n1").await?;
        for node in site.world.members() {
            site.world.lose_disk(&node);
            site.world.restart(&node);
            until_ready(&site, &node).await;
        }
        assert_filled(&site, "n1").await;
        Ok(())
    });
}

#[test]
fn one_node_grows_to_three_and_all_of_them_are_replaced() {
    on_nodes(1, |site| async move {
        fill(&site, "n1").await?;
        let (clients, calls) = (site.world.start(1, client).await?, Arc::new(AtomicU64::new(0)));
        let counted = Arc::clone(&calls);
        clients.each(move |client| count_up(client, Arc::clone(&counted)));
        let count = || calls.load(Ordering::Relaxed);
        for _ in 0..2 {
            let before = count();
            until_ready(&site, &site.world.join()).await;
            assert!(count() > before, "no call ended during a join");
        }
        let refused = site
            .on("n1", |app| async move { app.cluster.leave(false).await })
            .await?
            .unwrap_err()
            .to_string();
        assert!(
            refused.contains("the durable store needs 3 members for its replicas, and 2 would be left"),
            "{refused}"
        );
        for old in site.world.members() {
            until_ready(&site, &site.world.join()).await;
            let before = count();
            site.world.leave(&old).await?;
            assert!(count() > before, "no call ended while {old} left");
        }
        // Each key is read once more.
        let before = count();
        while count() <= before + KEYS.len() as u64 {
            site.world.run_for(SECOND / 10).await;
        }
        assert_filled(&site, "n6").await;
        Ok(())
    });
}

/// Appends to one key after the other. Every reply has each acknowledged line of its key, once and in order.
async fn count_up(client: Arc<Client>, calls: Arc<AtomicU64>) {
    let notes = client.durable::<Notebook>(KIND);
    for round in 0_u32.. {
        let expected: Vec<String> = (0..=round).map(|line| line.to_string()).collect();
        for key in KEYS {
            let call = notes.key(format!("counted-{key}")).call(write(&round.to_string()));
            assert_eq!(call.timeout(30 * SECOND).await, Ok(expected.clone()));
            calls.fetch_add(1, Ordering::Relaxed);
            tokio::time::sleep(SECOND / 20).await;
        }
    }
}

/// Whether a write is acknowledged while only the founder has the store open.
fn serves_alone(without: Option<Rule>) -> bool {
    let served = Arc::new(AtomicBool::new(false));
    let result = Arc::clone(&served);
    in_a_world(move |world| {
        let served = Arc::clone(&served);
        async move {
            let nodes = world.start(3, |builder: Builder| async { Ok(builder.start().await?) }).await?;
            let write = move |cluster: Arc<clusterluck::Cluster>| async move {
                let store = cluster.open_store(Some("n1"), |store| store.shards(1).without(without)).await?;
                sim::Result::Ok(store.registers::<u64>("numbers").set("a", 1).timeout(10 * SECOND).await)
            };
            match nodes.on("n1", write).await?? {
                Ok(_) => served.store(true, Ordering::Relaxed),
                Err(error) => {
                    assert!(error.to_string().contains("it has 3 replicas"), "{error}");
                    let health = nodes.on("n1", |cluster| async move { cluster.health().await }).await?;
                    assert!(
                        health.findings.iter().any(|finding| finding.code == "not-replicated"),
                        "{health:?}"
                    );
                }
            }
            Ok(())
        }
    });
    result.load(Ordering::Relaxed)
}

#[test]
fn no_write_is_acknowledged_by_the_disk_of_the_founder_alone() {
    assert!(!serves_alone(None));
    assert!(serves_alone(Some(Rule::ReplicateFirst)));
}

#[test]
fn a_founder_that_has_lost_its_disk_founds_nothing_while_the_others_are_down() {
    on_nodes(3, |site| async move {
        fill(&site, "n1").await?;
        site.world.members().iter().for_each(|node| site.world.kill(node));
        site.world.lose_disk("n1");
        site.world.restart("n1");
        site.world.run_for(10 * SECOND).await;
        assert!(site.findings("n1").await.contains("not-founded"));
        assert_eq!(site.call("n1", "a", []).await.unwrap_err().executed(), Executed::No);
        ["n2", "n3"].iter().for_each(|node| site.world.restart(node));
        until_ready(&site, "n1").await;
        assert_filled(&site, "n1").await;
        Ok(())
    });
}

#[test]
fn a_node_without_the_store_is_not_ready_while_a_member_that_may_have_it_is_down() {
    in_a_world(|world| async move {
        let nodes = world.start(2, |builder: Builder| async { Ok(builder.start().await?) }).await?;
        let is_ready = || {
            nodes.on("n2", |cluster| async move {
                cluster.open_store(Some("n1"), |same| same).await.unwrap();
                tokio::time::sleep(3 * SECOND).await;
                cluster.health().await.is_ready()
            })
        };
        assert!(is_ready().await?, "the founder may open the store later");
        world.kill("n1");
        assert!(!is_ready().await?);
        Ok(())
    });
}

#[test]
fn a_shard_without_a_survivor_gives_out_no_version_again() {
    in_a_world(|world| async move {
        let service = |builder: Builder| async {
            let cluster = builder.start().await?;
            let store = cluster.open_store(Some("n1"), |store| store.shards(1).copies(1)).await?;
            Ok(App { notes: store.kind(KIND), cluster, store })
        };
        let site = Site::of(&world, world.start(2, service).await?).await?;
        let (leader, other) = site.leader("n1", "any").await;
        let set =
            || site.on(&other, |app| async move { app.store.registers("numbers").set("n", 1_u64).await });
        let before = set().await??;
        world.remove(&leader).await?;
        let recovered =
            site.on(&other, |app| async move { app.store.recover_accepting_loss().await }).await??;
        assert_eq!(recovered[0].survivor, None);
        assert_ne!(set().await??, before);
        Ok(())
    });
}

#[test]
fn a_kind_that_other_nodes_lack_is_a_finding_and_is_served_by_the_node_that_has_it() {
    on_nodes(3, |site| async move {
        site.on(
            "n1",
            |app| async move { serve(&app.cluster, "extra", |_: &str| Notebook::default()).map(drop) },
        )
        .await??;
        site.world.run_for(SECOND).await;
        let findings = site.findings("n2").await;
        assert!(findings.contains("kind-missing: the durable store lacks the kind `extra`"), "{findings}");
        for key in KEYS {
            let call = move |app: Arc<App>| async move {
                app.store.kind::<Notebook>("extra").key(key).call(write(key)).await
            };
            assert_eq!(site.on("n2", call).await??, [key]);
        }
        fill(&site, "n2").await?;
        Ok(())
    });
}

#[test]
fn a_declared_store_has_its_kinds_and_rejects_other_settings() {
    in_a_world(|world| async move {
        let service = |builder: Builder| async {
            let cluster = builder.start().await?;
            serve(&cluster, KIND, |_: &str| Notebook::default())?;
            cluster.open_store(Some("n1"), |store| store.shards(2)).await?;
            let refused = cluster.open_store(None, |store| store.shards(64)).await.unwrap_err();
            assert!(refused.to_string().contains("already open with 2 shards and 3 replicas"), "{refused}");
            let archived = cluster.open_store(None, |store| store.archive(Archive::folder("late")));
            let refused = archived.await.unwrap_err();
            assert!(refused.to_string().contains("already open without this archive"), "{refused}");
            let store = cluster.open_store(None, |same| same).await?;
            Ok(App { notes: store.kind(KIND), cluster, store })
        };
        let site = Site::of(&world, world.start(1, service).await?).await?;
        Ok(fill(&site, "n1").await?)
    });
}

#[test]
fn two_stores_are_a_finding_and_no_call_strays_into_the_other() {
    static EMPTY: std::sync::OnceLock<Vec<u8>> = std::sync::OnceLock::new();
    in_a_world(|world| async move {
        let service = |builder: Builder| async {
            let cluster = builder.start().await?;
            if cluster.id().as_str() == "n2" {
                // As if it had founded one before it met n1.
                let empty = EMPTY.get().unwrap();
                restore(
                    &empty[..],
                    Path::new("/data"),
                    &cluster.id(),
                    &Settings::default().shards(1).copies(1),
                    drop,
                )?;
            }
            let store = cluster.open_store(Some("n1"), |store| store.shards(1).copies(1)).await?;
            Ok(App { notes: serve(&cluster, KIND, |_: &str| Notebook::default())?, cluster, store })
        };
        let site = Site::of(&world, world.start(1, service).await?).await?;
        let empty = site.on("n1", |app| async move { super::backups::back_up(&app.store).await }).await??;
        EMPTY.get_or_init(|| empty);
        fill(&site, "n1").await?;
        assert_eq!(world.join(), "n2");
        world.run_for(3 * SECOND).await;
        assert!(site.findings("n1").await.contains("two-stores: the durable store is a different one on n2"));
        site.call("n1", "slow", [Sleep(2 * SECOND)]).await?;
        assert_filled(&site, "n1").await;
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_node_with_a_full_disk_stops_its_replicas_and_returns_by_itself() {
    on_nodes(3, |site| async move {
        site.world.fill_disk("n2");
        for number in 0..12 {
            site.call("n1", &number.to_string(), [Write("x".repeat(300_000))]).await?;
        }
        let findings = site.findings("n2").await;
        assert!(findings.contains("cannot-open: the durable store cannot use its files"), "{findings}");
        assert!(findings.contains("space"), "the cause is reported: {findings}");
        fill(&site, "n2").await?;
        site.world.repair_disk("n2");
        until_ready(&site, "n2").await;
        site.world.kill("n1");
        assert_filled(&site, "n2").await;
        Ok(())
    });
}

#[test]
fn a_folder_that_was_restored_from_a_copy_takes_no_part_even_after_all_nodes_were_down() {
    in_a_world(|world| async move {
        let folder = Path::new("/data/durable");
        let (copy, starts) =
            (Arc::new(std::sync::Mutex::new(Vec::new())), Arc::new(std::sync::Mutex::new(0)));
        let service = move |builder: Builder| {
            // The fourth start is the first restart of n3, and the seventh its second.
            *starts.lock().unwrap() += 1;
            match *starts.lock().unwrap() {
                4 => {
                    let files = storage::list(folder).unwrap().into_iter().map(|name| folder.join(name));
                    *copy.lock().unwrap() = files.map(|file| (storage::read(&file).unwrap(), file)).collect();
                }
                7 => copy.lock().unwrap().iter().for_each(|(old, file)| storage::replace(file, old).unwrap()),
                _ => {}
            }
            App::start(builder, |kind| kind)
        };
        let site = Site::of(&world, world.start(3, service).await?).await?;
        world.shutdown("n3").await;
        world.restart("n3");
        world.run_for(3 * SECOND).await;
        fill(&site, "n1").await?;
        // One period for its checkpoint, and one for the others to store that they have seen it.
        world.run_for(11 * SECOND).await;
        world.members().iter().for_each(|node| world.crash(node));
        for node in world.members() {
            world.restart(&node);
            world.run_for(SECOND).await;
        }
        world.run_for(3 * SECOND).await;
        let findings = site.findings("n3").await;
        assert!(findings.contains("restored-folder"), "{findings}");
        assert_filled(&site, "n3").await;
        Ok(())
    });
}

#[test]
fn recovery_founds_only_shards_without_a_quorum_and_keeps_what_the_survivor_has() {
    on_nodes(3, |site| async move {
        let recover = || site.on("n3", |app| async move { app.store.recover_accepting_loss().await });
        fill(&site, "n1").await?;
        site.world.run_for(SECOND).await;
        assert_eq!(recover().await??, []);
        ["n1", "n2"].iter().for_each(|node| site.world.crash(node));
        site.world.run_for(3 * SECOND).await;
        assert!(
            recover().await?.unwrap_err().to_string().contains("`n1` may have replicas and does not answer")
        );
        site.world.remove("n1").await?;
        site.world.lose_disk("n2");
        site.world.restart("n2");
        site.world.run_for(5 * SECOND).await;
        assert!(site.findings("n3").await.contains("no-leader"));
        let recovered = recover().await??;
        assert!(
            recovered.len() == 4 && recovered.iter().all(|shard| shard.survivor == "n3".parse().ok()),
            "{recovered:?}"
        );
        assert_filled(&site, "n2").await;
        Ok(())
    });
}
