//! Places that change while they are read, or that refuse to replace an object.

use std::io::{self, ErrorKind};
use std::sync::atomic::{AtomicU64, Ordering};

use netkernel::BoxFuture;

use super::*;

/// The store goes on for ten minutes during each request for a listing.
struct Busy {
    listing: Listing,
    now: AtomicU64,
    /// Archives the writes up to a second.
    upload: fn(&Listing, u64),
}

/// It refuses every upload of an object that exists.
struct Locked(MemoryObjects, ErrorKind);

impl Objects for Busy {
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> BoxFuture<'a, io::Result<()>> {
        self.listing.0.put(name, bytes)
    }

    fn get<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<Bytes>> {
        self.listing.0.get(name)
    }

    fn list_top(&self) -> BoxFuture<'_, io::Result<Vec<String>>> {
        self.listing.0.list_top()
    }

    fn list<'a>(&'a self, folder: &'a str) -> BoxFuture<'a, io::Result<Vec<String>>> {
        (self.upload)(&self.listing, self.now.fetch_add(600, Ordering::Relaxed) + 600);
        self.listing.0.list(folder)
    }

    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<()>> {
        self.listing.0.delete(name)
    }
}

impl Objects for Locked {
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> BoxFuture<'a, io::Result<()>> {
        match self.0.with(|objects| objects.contains_key(name)) {
            true => Box::pin(async { Err(self.1.into()) }),
            false => self.0.put(name, bytes),
        }
    }

    fn get<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<Bytes>> {
        self.0.get(name)
    }

    fn list_top(&self) -> BoxFuture<'_, io::Result<Vec<String>>> {
        self.0.list_top()
    }

    fn list<'a>(&'a self, folder: &'a str) -> BoxFuture<'a, io::Result<Vec<String>>> {
        self.0.list(folder)
    }

    fn delete<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async { Err(self.1.into()) })
    }
}

/// The latest point of a store that has split at the second 10, and has archived the second 20.
fn latest_of_busy_store(upload: fn(&Listing, u64)) -> Result<std::time::SystemTime, ArchiveError> {
    let listing = Listing::default();
    listing
        .image(FIRST, 1, 2, WHOLE)
        .log(FIRST, 2, 9, WHOLE)
        .log(FIRST, 10, 10, HALF)
        .log(FIRST, 11, 20, HALF);
    listing.image(CHILD, 0, 0, None).log(CHILD, 1, 9, None).log(CHILD, 10, 10, HALF).log(CHILD, 11, 20, HALF);
    run(Archive::new("busy", Busy { listing, now: 20.into(), upload }).history())?.latest()
}

#[test]
fn the_time_that_a_listing_takes_makes_no_archive_incomplete() {
    let latest = latest_of_busy_store(|listing, now| {
        listing.log(FIRST, now - 599, now, HALF).log(CHILD, now - 599, now, HALF);
    });
    assert!(latest.unwrap() > at(600));
}

#[test]
fn a_shard_that_uploads_nothing_makes_a_busy_archive_incomplete() {
    let latest = latest_of_busy_store(|listing, now| _ = listing.log(CHILD, now - 599, now, HALF));
    assert!(matches!(latest, Err(ArchiveError::Incomplete { nearest }) if nearest == at(20)), "{latest:?}");
}

#[test]
fn a_refused_upload_succeeds_if_the_object_has_the_same_content() {
    for (kind, is_refusal) in
        [(ErrorKind::PermissionDenied, true), (ErrorKind::AlreadyExists, true), (ErrorKind::Other, false)]
    {
        let archive = Archive::new("locked", Locked(MemoryObjects::default(), kind));
        run(archive.put("a", "rows".into())).unwrap();
        assert_eq!(run(archive.put("a", "rows".into())).is_ok(), is_refusal, "{kind}");
        assert!(run(archive.put("a", "other rows".into())).is_err(), "{kind}");
    }
}
