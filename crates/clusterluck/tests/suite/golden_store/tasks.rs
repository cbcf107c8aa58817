//! What version 4 of the store has added opens whole: tasks, views, the facts for a resume, and the signatures of stored messages.
//!
//! [`write`] wrote `golden/0.1.5/tasks` and `golden/0.1.6/tasks`, built against the commits e793f694 and 6b04c2fe.
//! The program stands for a released one, so it may only gain kinds.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clusterluck::app::prelude::*;
use clusterluck::sim::{self, SECOND, Simulation, World};
use clusterluck::worker::{Attempt, Task, Worker};
use clusterluck::workflow::Status;
use clusterluck::workflow::names::{View, ViewIndex};
use tokio::time::sleep;

use super::files::{self, Files, golden};

#[test]
fn a_folder_and_a_backup_of_0_1_5_open_whole() {
    check(&golden("0.1.5/tasks"));
}

#[test]
fn a_folder_and_a_backup_of_0_1_6_open_whole() {
    check(&golden("0.1.6/tasks"));
}

#[test]
fn the_files_of_this_build_open_whole() {
    let temporary = tempfile::tempdir().unwrap();
    let folder = files::new_folder(&temporary).join("tasks");
    files::write(&folder, write);
    check(&folder);
}

const UPLOADS: Flow<String, u64> = Flow::named("uploads");
const ENCODE: Task<String, u64> = Task::named("encode");
const STAGE: View<(String, u64)> = UPLOADS.view();
const BY_TITLE: ViewIndex<(String, u64), (String, Status)> =
    STAGE.index("by_title", |(title, _), run| vec![(title.clone(), run.status)]);
const VIEWERS: Server<Viewer> = Server::named("viewers");
const ADDRESS: [u8; 4] = [192, 0, 2, 7];

#[derive(Default, Serialize, Deserialize, Wire)]
struct Viewer {
    blocked: Vec<(IpAddr, u32)>,
}

#[clusterluck::server]
impl Viewer {
    async fn warn(&mut self, address: IpAddr, cx: &mut Cx<Self>) {
        cx.remind("block", 3_600 * SECOND, ViewerBlock { address, days: 30 });
    }

    #[cast]
    async fn block(&mut self, address: IpAddr, days: u32) {
        self.blocked.push((address, days));
    }

    async fn blocked(&self) -> Vec<(IpAddr, u32)> {
        self.blocked.clone()
    }
}

async fn upload(wf: Workflow, title: String) -> Result<u64, Failure> {
    wf.set_view(STAGE, &(title.clone(), 0));
    let bytes =
        wf.task("encode", ENCODE, &title).tenant("acme").timeout(Duration::from_secs(7 * 86_400)).await?;
    wf.set_view(STAGE, &(title, bytes));
    Ok(bytes)
}

fn app(worker: Worker) -> App {
    let uploads = workflow::Kind::new(upload).initial_view(STAGE, |_, title| (title.clone(), 0));
    let app = App::new().shards(1).server(VIEWERS).workflow_with(UPLOADS, uploads).view_index(BY_TITLE);
    app.task(ENCODE, Limits::new().concurrency(1)).worker(worker)
}

/// The key of each run is its title. With its status in the golden files.
const RUNS: [(&str, Status); 4] = [
    ("completed", Status::Completed),
    ("failed", Status::Failed),
    ("on a worker", Status::Waiting),
    ("queued", Status::Waiting),
];

async fn write(world: World) -> sim::Result<Files> {
    let encode = async |title: String, _: Attempt| match title.as_str() {
        "completed" => Ok(1),
        "failed" => Err(Failure::permanent("no codec")),
        _ => std::future::pending().await,
    };
    let service =
        move |builder| async move { Ok(app(Worker::new().task(ENCODE, encode)).start(builder).await?) };
    let nodes = world.start(1, service).await?;
    let filled = nodes.on("n1", async |node| {
        node.get(VIEWERS).key("ada").warn(ADDRESS.into()).await?;
        for (title, _) in RUNS {
            node.get(UPLOADS).key(title).start(&title.to_owned()).await?;
            sleep(2 * SECOND).await;
        }
        assert!(node.get(UPLOADS).key("on a worker").describe().await?.pending["encode"].worker().is_some());
        let mut files = vec![files::backup(node.store()).await?];
        files.extend(files::copy_store());
        Ok(files)
    });
    filled.await?
}

fn check(golden: &Path) {
    for is_backup in [false, true] {
        let golden = golden.to_owned();
        Simulation::new(move |world| open_and_finish(world, golden.clone(), is_backup))
            .self_check(0)
            .run(0..1);
    }
}

async fn open_and_finish(world: World, golden: PathBuf, is_backup: bool) -> sim::Result {
    let encode = async |title: String, _: Attempt| Ok(title.len() as u64);
    let service = move |builder| {
        let golden = golden.clone();
        async move {
            match is_backup {
                _ if files::has_store() => {}
                true => files::restore_backup(&golden, 1)?,
                false => files::install_folder(&golden)?,
            }
            Ok(app(Worker::new().task(ENCODE, encode)).start(builder).await?)
        }
    };
    let nodes = world.start(1, service).await?;
    let checks = nodes.on("n1", async |node| {
        for (title, status) in &RUNS[..2] {
            let listed = node.get(BY_TITLE).prefix(&(title, status)).take(9).await?;
            let views = Vec::from_iter(listed.into_iter().map(|run| run.view));
            assert_eq!(views, [((*title).to_owned(), u64::from(*status == Status::Completed))]);
        }
        assert_eq!(node.get(UPLOADS).key("failed").resume().await?.repeated, ["encode"]);
        for (title, _) in &RUNS[1..] {
            assert_eq!(node.get(UPLOADS).key(*title).result().await?, title.len() as u64);
        }
        assert_eq!(node.get(UPLOADS).key("completed").result().await?, 1);
        World::current().unwrap().set_clock_ahead("n1", 3_600 * SECOND);
        sleep(60 * SECOND).await;
        assert_eq!(node.get(VIEWERS).key("ada").blocked().await?, [(ADDRESS.into(), 30)]);
        Ok(())
    });
    checks.await?
}
