//! A store records its archive. A node that does not find it uploads nothing and says so, until an operator decides.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use netkernel::host::time_of_day;
use shards::{Archive, Error, History, MemoryObjects, Problem, Settings};
use sim::{Machine, MeshNode, SECOND, World};

use crate::site::{Site, in_a_world, member};

/// Three nodes, each with its own path to what it has mounted. `n1` and `n2` lead a shard.
struct Mounted {
    site: Site,
    setup: Arc<Mutex<Setup>>,
}

#[derive(Clone, Default)]
struct Setup {
    volumes: BTreeMap<String, MemoryObjects>,
    restored_from: Option<History>,
    copies: Option<ColdCopies>,
}

/// The files of each node, from before it first started with this setup. A node with an empty disk gets them back.
type ColdCopies = Arc<Mutex<BTreeMap<String, Vec<(PathBuf, Vec<u8>)>>>>;

fn files_below(path: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    match storage::read(path) {
        Ok(bytes) => vec![(path.to_owned(), bytes)],
        Err(_) => {
            storage::list(path).unwrap().iter().flat_map(|name| files_below(&path.join(name))).collect()
        }
    }
}

const ALL: [&str; 3] = ["n1", "n2", "n3"];

impl Setup {
    async fn settings(self) -> sim::Result<Settings> {
        let name = Machine::current().unwrap().name();
        let settings = Settings::default().shards(2);
        if let Some(copies) = &self.copies {
            let mut copies = copies.lock().unwrap();
            let copy = copies.entry(name.clone()).or_insert_with(|| files_below("/data".as_ref()));
            if !storage::exists("/data/durable".as_ref()) {
                for (path, bytes) in copy {
                    storage::create_dir_all(path.parent().unwrap())?;
                    storage::replace(path, bytes)?;
                }
            }
        }
        if name == "n1"
            && !storage::exists("/data/durable/state.redb".as_ref())
            && let Some(history) = self.restored_from
        {
            history.restore(None, ("/data".as_ref(), &name.parse()?), &settings, drop).await?;
        }
        Ok(match self.volumes.get(&name) {
            Some(volume) => settings.archive(Archive::new(&format!("/mnt/{name}"), volume.clone())),
            None => settings,
        })
    }
}

impl Mounted {
    async fn start(world: &World, volume: &MemoryObjects) -> sim::Result<Self> {
        let volumes = ALL.map(|node| (node.to_owned(), volume.clone())).into();
        let setup = Arc::new(Mutex::new(Setup { volumes, ..Setup::default() }));
        let shared = Arc::clone(&setup);
        let program = move |node: MeshNode| {
            let setup = shared.lock().unwrap().clone();
            async move { member(node, setup.settings().await?).await }
        };
        let store = Self { site: Site::new(world, world.start(3, program).await?), setup };
        world.run_for(5 * SECOND).await;
        store.archives_to(volume).await;
        Ok(store)
    }

    async fn restart(&self, nodes: &[&str], volume: Option<&MemoryObjects>) {
        for &node in nodes {
            let volumes = &mut self.setup.lock().unwrap().volumes;
            volumes.remove(node);
            volumes.extend(volume.map(|volume| (node.to_owned(), volume.clone())));
            self.site.world.kill(node);
        }
        nodes.iter().for_each(|node| self.site.world.restart(node));
        self.site.world.run_for(4 * SECOND).await;
    }

    /// The nodes that report a failure of the archive with this text.
    async fn reporting(&self, text: &str) -> Vec<&'static str> {
        let is_it = |problem: &Problem| matches!(problem, Problem::ArchiveFailing { reason } if reason.contains(text));
        let mut nodes = Vec::new();
        for node in ALL {
            nodes.extend(self.site.status(node).await.problems.iter().any(is_it).then_some(node));
        }
        nodes
    }

    async fn write_and_wait(&self) {
        self.site.append("n3", "tea", "more").await.unwrap();
        self.site.world.run_for(10 * SECOND).await;
    }

    /// It has no gap, and gets a new write.
    async fn archives_to(&self, volume: &MemoryObjects) {
        let before = self.site.nodes.on("n3", |_| async { time_of_day() }).await.unwrap();
        self.write_and_wait().await;
        let periods = volume.archive().history().await.unwrap().periods();
        assert!(matches!(periods[..], [only] if only.until >= before), "{periods:?}");
        assert_eq!(self.reporting("").await, [""; 0]);
    }

    /// The store goes on, and archives one more write.
    async fn take_cold_copy(&self, volume: &MemoryObjects) {
        self.setup.lock().unwrap().copies = Some(ColdCopies::default());
        self.restart(&ALL, Some(volume)).await;
        self.archives_to(volume).await;
        assert_eq!(self.site.lines("n3", "tea").await.len(), 2);
    }

    async fn put_back_beside(&self, volume: &MemoryObjects) -> sim::Result {
        ALL.iter().for_each(|node| self.site.world.lose_disk(node));
        self.stays_out_of(volume).await
    }

    async fn move_to(&self, volume: &MemoryObjects) -> sim::Result {
        self.restart(&ALL, Some(volume)).await;
        Ok(self.switch("n3").await?)
    }

    /// Neither uploads nor merges change the archive, in spite of the command and of further leaders.
    async fn stays_out_of(&self, volume: &MemoryObjects) -> sim::Result {
        let world = &self.site.world;
        let of_shards = || Vec::from_iter(names(volume).into_iter().filter(|name| name.contains('/')));
        let before = of_shards();
        world.set_limit("ms of a merged segment", 25_000);
        self.restart(&ALL, Some(volume)).await;
        assert_eq!(self.site.lines("n3", "tea").await.len(), 1);
        self.switch("n3").await?;
        self.restart(&ALL, Some(volume)).await;
        self.write_and_wait().await;
        // Until a merge is due.
        world.run_for(tier::pick!(0, 100) * SECOND).await;
        assert_eq!(of_shards(), before);
        assert_eq!(self.reporting("put back from a copy").await, ["n1", "n2"]);
        Ok(())
    }

    async fn switch(&self, node: &str) -> Result<(), Error> {
        self.site
            .nodes
            .on(node, |node| async move { node.host.switch_archive(5 * SECOND).await })
            .await
            .unwrap()
    }
}

fn names(volume: &MemoryObjects) -> Vec<String> {
    volume.with(|objects| objects.keys().cloned().collect())
}

fn leaders(volume: &MemoryObjects) -> Vec<String> {
    names(volume).into_iter().filter(|name| name.starts_with("leaders/")).collect()
}

const MISSING: &str = "does not have the store's archive";

#[test]
fn a_node_without_its_mount_uploads_nothing_and_reports_that_at_once() {
    in_a_world(|world| async move {
        let [volume, local_disk] = <[MemoryObjects; 2]>::default();
        let store = Mounted::start(&world, &volume).await?;
        world.lose_disk("n3");
        store.restart(&["n3"], Some(&local_disk)).await;
        assert_eq!(store.reporting(MISSING).await, ["n3"], "it leads nothing, and has a new disk");
        store.restart(&ALL, Some(&local_disk)).await;
        assert_eq!(store.reporting(MISSING).await, ALL);
        store.write_and_wait().await;
        assert_eq!(names(&local_disk), [""; 0]);

        // The volume is mounted over it, without a restart.
        local_disk.with(|objects| *objects = volume.with(|objects| objects.clone()));
        store.archives_to(&local_disk).await;
        Ok(())
    });
}

#[tier::slow]
#[test]
fn an_operator_begins_anew_after_the_archive_is_lost() {
    in_a_world(|world| async move {
        let volume = MemoryObjects::default();
        let store = Mounted::start(&world, &volume).await?;
        volume.with(BTreeMap::clear);
        world.run_for(16 * SECOND).await;
        assert_eq!(store.reporting(MISSING).await, ALL);
        for node in ["n3", "n2"] {
            store.switch(node).await?;
            store.archives_to(&volume).await;
        }
        Ok(())
    });
}

#[test]
fn after_a_switch_no_node_uploads_to_the_old_archive() {
    in_a_world(|world| async move {
        let [old, new] = <[MemoryObjects; 2]>::default();
        let store = Mounted::start(&world, &old).await?;
        store.restart(&["n2", "n3"], Some(&new)).await;
        store.switch("n3").await?;
        world.run_for(SECOND).await;
        let before = names(&old);
        store.write_and_wait().await;
        assert_eq!((store.reporting(MISSING).await, names(&old)), (vec!["n1"], before));
        store.restart(&["n1"], Some(&new)).await;
        store.archives_to(&new).await;
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_switch_ends_a_running_merge_of_the_old_archive() {
    in_a_world(|world| async move {
        let [old, new] = <[MemoryObjects; 2]>::default();
        let store = Mounted::start(&world, &old).await?;
        store.restart(&["n3"], Some(&new)).await;
        for _ in 0..8 {
            store.write_and_wait().await;
        }
        old.delay(SECOND);
        world.set_limit("ms of a merged segment", 25_000);
        while world.reached_by("segments of the archive are merged").is_empty() {
            world.run_for(SECOND / 10).await;
        }
        store.switch("n3").await?;
        world.run_for(SECOND).await;
        let before = names(&old);
        world.run_for(10 * SECOND).await;
        assert!(names(&old) == before, "the old archive has changed");
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_setting_that_is_lost_on_all_nodes_is_reported_until_an_operator_confirms_it() {
    in_a_world(|world| async move {
        let [old, new] = <[MemoryObjects; 2]>::default();
        let store = Mounted::start(&world, &old).await?;
        store.restart(&ALL, None).await;
        assert_eq!(store.reporting("this node has none").await, ALL);
        store.switch("n2").await?;
        store.restart(&ALL, None).await;
        assert_eq!(store.reporting("").await, [""; 0]);
        store.restart(&ALL, Some(&new)).await;
        store.archives_to(&new).await;
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_restored_store_does_not_inherit_the_record() {
    in_a_world(|world| async move {
        let [old, new] = <[MemoryObjects; 2]>::default();
        let store = Mounted::start(&world, &old).await?;
        ALL.iter().for_each(|node| world.lose_disk(node));
        let (history, before) = (old.archive().history().await?, names(&old));
        store.setup.lock().unwrap().restored_from = Some(history);
        store.restart(&ALL, Some(&old)).await;
        store.write_and_wait().await;
        assert!(store.switch("n2").await.unwrap_err().to_string().contains("give each store its own"));
        assert_eq!(names(&old), before);
        store.restart(&ALL, Some(&new)).await;
        store.archives_to(&new).await;
        Ok(())
    });
}

#[test]
fn a_store_that_is_put_back_from_a_copy_leaves_its_later_history_alone() {
    in_a_world(|world| async move {
        let [old, new] = <[MemoryObjects; 2]>::default();
        let store = Mounted::start(&world, &old).await?;
        store.take_cold_copy(&old).await;
        // Enough segments for a merge.
        for _ in 0..tier::pick!(0, 8) {
            store.write_and_wait().await;
        }
        store.put_back_beside(&old).await?;
        store.move_to(&new).await?;
        store.archives_to(&new).await;
        Ok(())
    });
}

#[test]
fn a_clone_of_running_nodes_leaves_the_archive_to_the_original() {
    in_a_world(|world| async move {
        let volume = MemoryObjects::default();
        let store = Mounted::start(&world, &volume).await?;
        let mut copies = BTreeMap::new();
        for node in ALL {
            let files = store.site.nodes.on(node, |_| async { files_below("/data".as_ref()) }).await?;
            copies.insert(node.to_owned(), files);
        }
        for _ in 0..3 {
            store.write_and_wait().await;
        }
        store.setup.lock().unwrap().copies = Some(Arc::new(Mutex::new(copies)));
        let before = names(&volume);
        ALL.iter().for_each(|node| world.lose_disk(node));
        store.restart(&ALL, Some(&volume)).await;
        store.write_and_wait().await;
        assert_eq!(names(&volume), before);
        assert_eq!(store.reporting("cloned").await, ["n1", "n2"]);
        Ok(())
    });
}

#[test]
fn a_leader_finds_a_clone_that_has_taken_the_next_number_and_tells_it() {
    in_a_world(|world| async move {
        let volume = MemoryObjects::default();
        let store = Mounted::start(&world, &volume).await?;
        let newest = leaders(&volume).pop().unwrap();
        let (group, number) = newest.rsplit_once('-').unwrap();
        let [rival, objection] =
            [1, 2].map(|step| format!("{group}-{}", number.parse::<u64>().unwrap() + step));
        volume.with(|objects| objects.insert(rival, "of the clone".into()));
        world.run_for(30 * SECOND).await;
        assert_eq!(store.reporting("cloned").await.len(), 1);
        assert!(leaders(&volume).contains(&objection));
        let folder = group.strip_prefix("leaders/").unwrap();
        let of_shard = || names(&volume).into_iter().filter(|name| name.starts_with(folder)).count();
        let before = of_shard();
        store.write_and_wait().await;
        assert_eq!(of_shard(), before);
        Ok(())
    });
}

#[test]
fn a_copy_that_has_had_more_leaders_elsewhere_cannot_return_to_the_old_archive() {
    in_a_world(|world| async move {
        let [old, new] = <[MemoryObjects; 2]>::default();
        let store = Mounted::start(&world, &old).await?;
        store.take_cold_copy(&old).await;
        ALL.iter().for_each(|node| world.lose_disk(node));
        store.move_to(&new).await?;
        while leaders(&old).iter().any(|name| !leaders(&new).contains(name)) {
            store.restart(&ALL, Some(&new)).await;
        }
        store.restart(&ALL, Some(&new)).await;
        store.stays_out_of(&old).await
    });
}

#[test]
fn a_store_returns_to_its_earlier_archive_whose_leaders_are_damaged_or_whole() {
    for is_damaged in tier::pick!(&[false][..], &[false, true][..]) {
        in_a_world(move |world| async move {
            let [old, new] = <[MemoryObjects; 2]>::default();
            let store = Mounted::start(&world, &old).await?;
            store.move_to(&new).await?;
            for _ in 0..3 {
                store.restart(&ALL, Some(&new)).await;
            }
            for name in leaders(&old).into_iter().filter(|_| *is_damaged) {
                old.with(|objects| objects.insert(name, "other bytes than were uploaded".into()));
            }
            store.move_to(&old).await?;
            store.write_and_wait().await;
            assert_eq!(store.reporting("put back from a copy").await, [""; 0]);
            let (all, earlier) = (leaders(&old), leaders(&new));
            assert!(all.len() > earlier.len() && earlier.iter().all(|name| all.contains(name)), "{all:?}");
            Ok(())
        });
    }
}

#[tier::slow]
#[test]
fn a_copy_leaves_an_archive_alone_that_was_begun_after_it() {
    in_a_world(|world| async move {
        let volume = MemoryObjects::default();
        let store = Mounted::start(&world, &volume).await?;
        store.take_cold_copy(&volume).await;
        store.restart(&ALL, Some(&volume)).await;
        volume.with(BTreeMap::clear);
        store.switch("n3").await?;
        store.archives_to(&volume).await;
        store.put_back_beside(&volume).await
    });
}

#[test]
fn an_idle_store_archives_the_present_on_request() {
    in_a_world(|world| async move {
        let volume = MemoryObjects::default();
        let store = Mounted::start(&world, &volume).await?;
        let now = store.site.nodes.on("n3", |_| async { time_of_day() }).await?;
        world.run_for(SECOND).await;
        assert!(volume.archive().history().await?.latest()? < now);
        store.site.nodes.on("n3", |node| async move { node.host.archive_now() }).await?;
        world.run_for(SECOND).await;
        assert!(volume.archive().history().await?.latest()? >= now);
        Ok(())
    });
}
