//! Panics in the archive and in the application.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use bytes::Bytes;
use netkernel::{BoxFuture, Responder, Role};
use shards::{
    Application, Archive, Broken, FixedMembers, Host, Leadership, MemoryObjects, Objects, Problem, Router,
    Serving, Settings,
};
use sim::{MeshNode, SECOND};

use crate::site::{Site, in_a_world, register};

/// A panic that bypasses the hook with which a simulation would fail the run.
fn bug() {
    std::panic::resume_unwind(Box::new("a bug"));
}

#[derive(Clone, Default)]
struct BuggyClient {
    objects: MemoryObjects,
    is_fixed: Arc<AtomicBool>,
}

impl BuggyClient {
    fn objects(&self) -> &MemoryObjects {
        if !self.is_fixed.load(Ordering::Relaxed) {
            bug();
        }
        &self.objects
    }
}

impl Objects for BuggyClient {
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> BoxFuture<'a, io::Result<()>> {
        self.objects().put(name, bytes)
    }

    fn get<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<Bytes>> {
        self.objects().get(name)
    }

    /// The founder needs this answer.
    fn list_top(&self) -> BoxFuture<'_, io::Result<Vec<String>>> {
        self.objects.list_top()
    }

    fn list<'a>(&'a self, folder: &'a str) -> BoxFuture<'a, io::Result<Vec<String>>> {
        self.objects().list(folder)
    }

    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<()>> {
        self.objects().delete(name)
    }
}

#[test]
fn a_shard_serves_while_its_archive_panics_and_uploads_afterwards() {
    in_a_world(|world| async move {
        let client = BuggyClient::default();
        let archive = Archive::new("buggy", client.clone());
        let site = Site::start(&world, Settings::default().archive(archive.clone())).await?;
        world.run_for(30 * SECOND).await;
        site.put("n2", "tea", 1, "sencha").await?;
        let (leader, _) = site.leader().await;
        let problems = site.status(&leader).await.problems;
        assert!(
            matches!(&problems[..], [Problem::ArchiveFailing { reason }, ..] if reason.contains("panicked")),
            "{problems:?}"
        );
        assert!(archive.history().await.is_err());

        client.is_fixed.store(true, Ordering::Relaxed);
        world.run_for(40 * SECOND).await;
        assert_eq!(site.status(&leader).await.problems, []);
        assert_eq!(archive.history().await?.periods().len(), 1);
        Ok(())
    });
}

/// Each of its first three starts fails in another way.
#[derive(Default)]
struct BuggyApplication {
    starts: AtomicU32,
}

impl Application for BuggyApplication {
    fn kinds(&self) -> Vec<String> {
        Vec::new()
    }

    fn lead(&self, leadership: Leadership) -> Result<Arc<dyn Serving>, Broken> {
        match self.starts.fetch_add(1, Ordering::Relaxed) {
            0 => leadership.tasks.spawn(async { bug() }),
            1 => bug(),
            2 => return Err(Broken),
            _ => {}
        }
        Ok(Arc::new(Idle))
    }
}

struct Idle;

impl Serving for Idle {
    fn commit(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(std::future::pending())
    }

    fn handle(self: Arc<Self>, _: Role, _: &[u8], _: Responder) {}

    fn end(&self) {}
}

async fn open(node: MeshNode, application: Arc<BuggyApplication>) -> sim::Result<Host> {
    let kernel = node.bind().await?;
    let members = FixedMembers::connect(&kernel, &node.members())?;
    let net = Arc::new(kernel.clone());
    let router = Arc::new(Router::new(net.clone(), members.clone()));
    let host = Host::new(net, router, Arc::new(members), Some("/data".as_ref()));
    kernel.serve(host.dispatch());
    host.open(Settings::default().shards(1).founder(true), application).await?;
    register(node, kernel);
    Ok(host)
}

#[test]
fn a_leader_that_loses_a_task_begins_again() {
    in_a_world(|world| async move {
        let application = Arc::new(BuggyApplication::default());
        let shared = Arc::clone(&application);
        let nodes = world.start(1, move |node| open(node, Arc::clone(&shared))).await?;
        world.run_for(30 * SECOND).await;
        assert_eq!(application.starts.load(Ordering::Relaxed), 4);
        let status = nodes.on("n1", |host| async move { host.status() }).await?.unwrap();
        assert!(status.shards[0].is_serving && status.problems.is_empty(), "{status:?}");
        Ok(())
    });
}
