//! Takes a store of one node back to a cold copy. A simulated disk has no identity, so the copy is like a snapshot of its volume.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use clusterluck::durable::{Caller, Member, Store};
use clusterluck::sim::{self, Nodes, SECOND};

use super::Opened;
use super::load::Load;

/// The files of the store, once they are copied.
#[derive(Clone, Default)]
pub(super) struct ColdCopy(Arc<Mutex<Vec<File>>>);

type File = (PathBuf, Vec<u8>);

impl ColdCopy {
    /// Puts the copy on an empty disk. Returns false if there is none yet.
    pub(super) fn prepare_disk(&self) -> sim::Result<bool> {
        let files = self.0.lock().expect("nothing panics under it");
        if !files.is_empty() && !storage::exists(Path::new(FOLDER)) {
            storage::create_dir_all(Path::new(FOLDER))?;
            files.iter().try_for_each(|(path, bytes)| storage::write_new(path, bytes))?;
        }
        Ok(!files.is_empty())
    }

    /// Copies the store, lets the mirrors follow further changes, and puts the copy back as the guide says.
    pub(super) async fn go_back(&self, nodes: &Nodes<(Member, Store)>, load: &Load) -> sim::Result {
        let (world, name) = (&load.world, &nodes.names()[0]);
        let copy = self.clone();
        nodes.on(name, async move |opened: Opened| copy.take(&opened.0).await).await??;
        for is_put_back in [false, true] {
            if is_put_back {
                world.lose_disk(name);
            }
            world.kill(name);
            world.restart(name);
            world.run_for(5 * SECOND).await;
            let load = load.clone();
            let audit = async move |opened: Opened| {
                load.change_and_audit(Caller::clone(&opened.1), is_put_back).await
            };
            nodes.on(name, audit).await??;
        }
        Ok(())
    }

    async fn take(&self, member: &Member) -> sim::Result {
        member.shutdown(Duration::ZERO).await;
        let mut files = self.0.lock().expect("nothing panics under it");
        for name in storage::list(Path::new(FOLDER))? {
            let path = Path::new(FOLDER).join(name);
            files.push((path.clone(), storage::read(&path)?));
        }
        Ok(())
    }
}

const FOLDER: &str = "/durable";
