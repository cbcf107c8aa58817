//! An archive in memory, which the machines of a simulation share.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::ops::Bound;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use netkernel::BoxFuture;
use netkernel::host::{self, Limit};

use super::layout::is_sound;
use super::{Archive, ObjectPage, Objects};
use crate::sync::locked;

/// Objects in memory, with the faults of an object store. Clones share them. It needs the feature `sim`.
#[derive(Debug, Clone, Default)]
pub struct MemoryObjects(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    objects: BTreeMap<String, Bytes>,
    failures_percent: u64,
    delay_max: Duration,
}

impl MemoryObjects {
    /// An archive on these objects.
    #[must_use]
    pub fn archive(&self) -> Archive {
        Archive::new("memory", self.clone())
    }

    /// Fails this share of all requests from now on, before or after their effect. With 100 none has an effect.
    pub fn fail(&self, percent: u64) {
        locked(&self.0).failures_percent = percent;
    }

    /// Delays each request and each answer by a random time up to this one.
    pub fn delay(&self, delay_max: Duration) {
        locked(&self.0).delay_max = delay_max;
    }

    /// The objects that exist now, as after the loss of all nodes. The copy has no faults.
    #[must_use]
    pub fn copy(&self) -> Self {
        Self(Arc::new(Mutex::new(State { objects: locked(&self.0).objects.clone(), ..State::default() })))
    }

    /// Reads or changes the objects directly, by their names.
    pub fn with<T>(&self, work: impl FnOnce(&mut BTreeMap<String, Bytes>) -> T) -> T {
        work(&mut locked(&self.0).objects)
    }

    fn request<'a, T: Send + 'a>(
        &'a self,
        work: impl FnOnce(&mut BTreeMap<String, Bytes>) -> io::Result<T> + Send + 'a,
    ) -> BoxFuture<'a, io::Result<T>> {
        Box::pin(async move {
            self.travel().await?;
            let outcome = self.with(work);
            self.travel().await.and(outcome)
        })
    }

    async fn travel(&self) -> io::Result<()> {
        let delay_max = locked(&self.0).delay_max;
        if !delay_max.is_zero() {
            tokio::time::sleep(delay_max / 100 * (host::random() % 100) as u32).await;
        }
        match host::random() % 100 < locked(&self.0).failures_percent {
            true => Err(io::Error::other("a simulated failure")),
            false => Ok(()),
        }
    }
}

impl Objects for MemoryObjects {
    /// # Panics
    ///
    /// If it would overwrite an object with other bytes, unless that repairs it.
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> BoxFuture<'a, io::Result<()>> {
        self.request(move |objects| {
            let replaced = objects.insert(name.to_owned(), bytes.clone());
            let repairs = |replaced: &Bytes| is_sound(name, &bytes) && !is_sound(name, replaced);
            assert!(
                replaced.is_none_or(|replaced| replaced == bytes || repairs(&replaced)),
                "{name} is overwritten"
            );
            Ok(())
        })
    }

    fn get<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<Bytes>> {
        self.request(move |objects| objects.get(name).cloned().ok_or_else(|| ErrorKind::NotFound.into()))
    }

    fn list_top(&self) -> BoxFuture<'_, io::Result<Vec<String>>> {
        self.request(|objects| {
            let mut names = Vec::from_iter(objects.keys().filter_map(|name| name.split('/').next()));
            names.dedup();
            Ok(names.into_iter().map(str::to_owned).collect())
        })
    }

    fn list<'a>(&'a self, folder: &'a str) -> BoxFuture<'a, io::Result<Vec<String>>> {
        self.request(move |objects| {
            let files = objects.keys().filter_map(|name| name.strip_prefix(folder)?.strip_prefix('/'));
            Ok(files.map(str::to_owned).collect())
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<()>> {
        self.request(move |objects| {
            objects.remove(name);
            Ok(())
        })
    }

    fn list_page<'a>(&'a self, folder: &'a str, after: &'a str) -> BoxFuture<'a, io::Result<ObjectPage>> {
        self.request(move |objects| {
            let rest = objects.range((Bound::Excluded(format!("{folder}/{after}")), Bound::Unbounded));
            let mut rest = rest.map_while(|(name, _)| name.strip_prefix(folder)?.strip_prefix('/'));
            let files = rest.by_ref().take(PAGE_NAMES.get()).map(str::to_owned).collect();
            Ok(ObjectPage { files, has_more: rest.next().is_some() })
        })
    }

    /// It takes two requests, so a listing or a failure may come between them.
    fn delete_all<'a>(&'a self, names: &'a [String]) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            for half in 0..2 {
                let delete = move |objects: &mut BTreeMap<String, Bytes>| {
                    for name in names.iter().skip(half).step_by(2) {
                        objects.remove(name);
                    }
                    Ok(())
                };
                self.request(delete).await?;
            }
            Ok(())
        })
    }
}

const PAGE_NAMES: Limit = Limit::new("names of a page of an archive in memory", 1_000, 16);
