//! The data directory on real file systems: a relative path, a folder that vanishes, XFS and a quota.

use std::io::Write;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::{env, fs};

use clusterluck::app::prelude::*;
use clusterluck::durable::{Error, Problem};
use clusterluck::netkernel::MemoryNetwork;
use testkit::{PATIENCE, poll_pause, this_test};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::common::builder;

const BLOBS: Server<Blob> = Server::named("blobs");

#[derive(Default, Serialize, Deserialize, Wire)]
struct Blob(String);

#[clusterluck::server]
impl Blob {
    fn fill(&mut self, letter: char) {
        self.0 = letter.to_string().repeat(BLOB_BYTES);
    }

    fn size(&self) -> usize {
        self.0.len()
    }
}

async fn start(folder: &Path, shards: u16) -> Arc<Node> {
    let builder = builder(&MemoryNetwork::new(), "a").data_dir(folder).expect(1);
    let node = App::new().shards(shards).server(BLOBS).start(builder).await.unwrap();
    node.store().ready(PATIENCE).await.unwrap();
    Arc::new(node)
}

/// Writes to the keys in turn, eight at a time.
async fn write(node: &Arc<Node>, keys: u32, writes: u32) -> Result<(), Error> {
    for first in (0..writes).step_by(8) {
        let mut tasks = JoinSet::new();
        for number in first..first + 8 {
            let (node, letter) = (Arc::clone(node), char::from_digit(number / keys % 10, 10).unwrap());
            let key = (number % keys).to_string();
            tasks.spawn(async move { node.get(BLOBS).key(key).fill(letter).timeout(PATIENCE).await });
        }
        tasks.join_all().await.into_iter().collect::<Result<(), _>>()?;
    }
    Ok(())
}

async fn until(what: &str, holds: impl AsyncFn() -> bool) {
    let began = Instant::now();
    while !holds().await {
        assert!(began.elapsed() < PATIENCE, "{what}");
        sleep(poll_pause(began.elapsed())).await;
    }
}

/// Runs a test again, in a process of its own. `wrapper` is a command that runs its further arguments.
fn run_again(test: &str, wrapper: &[&str], folder: &Path) {
    let mut command = Command::new(wrapper[0]);
    command.args(&wrapper[1..]).args(this_test(&format!("folders::{test}")));
    let output = command.env(AGAIN, "1").current_dir(folder).output().unwrap();
    let (printed, logged) =
        (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success() && printed.contains("1 passed"), "{printed}{logged}");
}

/// Returns true in a process whose working directory is a volume that only it sees. `prepare` mounts `image` on `volume`, and enters it.
fn is_in_volume(test: &str, mkfs: &str, prepare: &str) -> bool {
    if env::var_os(AGAIN).is_some() {
        return true;
    }
    let folder = tempfile::tempdir().unwrap();
    let succeeds = |script: &str| {
        let output = Command::new("sh").args(["-ec", script]).current_dir(&folder).output();
        output.is_ok_and(|output| output.status.success())
    };
    if !succeeds("test $(id -u) = 0") {
        // The harness would hide what `eprintln!` writes.
        std::io::stderr().write_all(format!("NOT TESTED: {test} needs root\n").as_bytes()).unwrap();
    } else if !succeeds(&format!(
        "mkdir volume; truncate -s 564M image; {mkfs} image; unshare --mount mount -o loop image volume"
    )) {
        testkit::not_tested(test, &format!("`{mkfs}`, and a kernel that mounts its image"));
    } else {
        let script = format!(r#"mount -o loop image volume; cd volume; {prepare}; exec "$@""#);
        run_again(test, &["unshare", "--mount", "sh", "-ec", &script, "sh"], folder.path());
    }
    false
}

#[tier::slow]
#[tokio::test]
async fn a_relative_data_directory_stays_in_place_when_the_working_directory_changes() {
    if env::var_os(AGAIN).is_none() {
        let test = "a_relative_data_directory_stays_in_place_when_the_working_directory_changes";
        return run_again(test, &["env"], tempfile::tempdir().unwrap().path());
    }
    let node = start(Path::new("data"), 1).await;
    fs::create_dir("other").unwrap();
    env::set_current_dir("other").unwrap();
    node.table::<u64>("numbers").copies(1).open().await.unwrap().set("one", 1).await.unwrap();
    write(&node, 32, 32).await.unwrap();
    until("a checkpoint is stored", async || {
        node.store().status().unwrap().disk.used_bytes > BLOB_BYTES as u64
    })
    .await;
    node.shutdown(PATIENCE).await;
    assert_eq!(fs::read_dir(".").unwrap().count(), 0);
}

#[tier::slow]
#[tokio::test]
async fn a_node_whose_data_directory_has_vanished_reports_that_creates_nothing_and_resumes_when_it_is_back() {
    let folder = tempfile::tempdir().unwrap();
    let (data, moved) = (folder.path().join("data"), folder.path().join("moved"));
    let node = start(&data, 1).await;
    let numbers = node.table::<u64>("numbers").copies(1).open().await.unwrap();
    write(&node, 8, 8).await.unwrap();
    fs::rename(&data, &moved).unwrap();

    until("the store has tried to open its folder again", async || {
        let problems = node.store().status().unwrap().problems;
        matches!(&problems[..], [Problem::Disk { reason }] if reason.contains("durable has vanished"))
    })
    .await;
    let obstacles = format!("{:?}", node.health().await.obstacles);
    assert!(obstacles.contains("has vanished from"), "{obstacles}");
    numbers.set("one", 1).await.unwrap_err();
    node.table::<u64>("other").copies(1).open().await.unwrap_err();
    node.locks(["a"]).await.unwrap_err();
    assert!(!data.exists());

    fs::rename(&moved, &data).unwrap();
    assert_eq!(node.get(BLOBS).key("0").size().timeout(PATIENCE).await, Ok(BLOB_BYTES));
}

#[tier::slow]
#[tokio::test]
async fn files_on_xfs_keep_no_blocks_behind_their_end_and_leave_room_for_writes() {
    let test = "files_on_xfs_keep_no_blocks_behind_their_end_and_leave_room_for_writes";
    if !is_in_volume(test, "mkfs.xfs -q", "true") {
        return;
    }
    let (path, part) = (Path::new("parts"), vec![1; 2 << 20]);
    for offset in (0..10 << 20).step_by(part.len()) {
        storage::write_part(path, offset, &part).unwrap();
    }
    assert_eq!(storage::used_bytes(path).unwrap() >> 20, 10);
    storage::remove(path).unwrap();

    // 150 MiB of 469. A merge needs as much again, and the reserve and a slow checkpoint take most of the rest.
    write(&start(Path::new("data"), 1).await, 2_400, 2_400).await.unwrap();
}

#[tier::slow]
#[tokio::test]
async fn a_store_that_meets_a_quota_rejects_writes_serves_reads_and_restarts() {
    let test = "a_store_that_meets_a_quota_rejects_writes_serves_reads_and_restarts";
    let prepare = "btrfs -q subvolume create own; btrfs quota enable .; btrfs qgroup limit 150M own; cd own";
    if !is_in_volume(test, "mkfs.btrfs -q", prepare) {
        return;
    }
    let mut node = start(Path::new("data"), 1).await;
    let refusal = write(&node, 1_000, 10_000).await.unwrap_err();
    assert!(refusal.is_disk_full(), "{refusal}: {:?}", node.store().status().unwrap().problems);
    for _ in 0..2 {
        assert_eq!(node.get(BLOBS).key("0").size().timeout(PATIENCE).await, Ok(BLOB_BYTES));
        node.shutdown(PATIENCE).await;
        node = start(Path::new("data"), 1).await;
    }
}

const BLOB_BYTES: usize = 64 << 10;
const AGAIN: &str = "CLUSTERLUCK_TEST_AGAIN";
