//! Slow and failing links, in virtual time.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use netkernel::BoxFuture;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::archive::attempt::{self, SILENCE_MAX};
use crate::{Archive, Objects};

const SECOND: Duration = Duration::from_secs(1);
const PART_BYTES: usize = 4 << 20;

/// All transfers share it evenly, and none sees its progress. It has only the required methods.
struct Link {
    bytes_per_second: u32,
    wire: Mutex<()>,
    outage: Option<(ErrorKind, Instant)>,
}

impl Link {
    async fn carry(&self, bytes: usize) -> io::Result<()> {
        if let Some((kind, _)) = self.outage.filter(|(_, until)| Instant::now() < *until) {
            return Err(kind.into());
        }
        for _ in 0..bytes.div_ceil(16_000) {
            let _wire = self.wire.lock().await;
            sleep(SECOND * 16_000 / self.bytes_per_second).await;
        }
        Ok(())
    }
}

impl Objects for Link {
    fn put<'a>(&'a self, _: &'a str, bytes: Bytes) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(self.carry(bytes.len()))
    }

    fn get<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Bytes>> {
        Box::pin(async { self.carry(PART_BYTES).await.map(|()| Bytes::new()) })
    }

    fn list_top(&self) -> BoxFuture<'_, io::Result<Vec<String>>> {
        self.list("")
    }

    fn list<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Vec<String>>> {
        Box::pin(async { self.carry(1).await.map(|()| ["c", "a", "b"].map(str::to_owned).into()) })
    }

    fn delete<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(self.carry(1))
    }
}

fn slow(bytes_per_second: u32) -> Archive {
    Archive::new("link", Link { bytes_per_second, wire: Mutex::default(), outage: None })
}

fn failing(kind: ErrorKind, time: Duration) -> Archive {
    let outage = Some((kind, Instant::now() + time));
    Archive::new("link", Link { bytes_per_second: 1_000_000, wire: Mutex::default(), outage })
}

#[tokio::test(start_paused = true)]
async fn images_cross_a_slow_link_at_the_first_attempt_and_segments_overtake_them() {
    let archive = slow(1_000_000);
    let background = archive.background();
    let part = Bytes::from(vec![0; PART_BYTES]);
    let images = join_all((0..16).map(|_| background.put("part", part.clone())));
    let segments = async {
        for bytes in [1_000, 1 << 20] {
            sleep(SECOND).await;
            timeout(4 * SECOND, archive.put("segment", part.slice(..bytes))).await.unwrap().unwrap();
        }
    };
    let (images, ()) = tokio::join!(images, segments);
    assert!(images.iter().all(Result::is_ok));
}

#[tokio::test(start_paused = true)]
async fn a_transfer_that_has_timed_out_gets_more_time() {
    let archive = slow(32_000);
    let part = Bytes::from(vec![0; PART_BYTES]);
    archive.put("part", part.clone()).await.unwrap_err();
    archive.put("part", part).await.unwrap();
    archive.get("part").await.unwrap_err();
    archive.patient().get("part").await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_limit_of_an_upload_grows_only_while_the_archive_answers_other_requests() {
    let archive = slow(1_000);
    let mut limits = Vec::new();
    for is_answered in [false, false, false, true, false] {
        if is_answered {
            archive.list_top().await.unwrap();
        }
        let began = Instant::now();
        archive.put("segment", Bytes::from(vec![0; 32_000])).await.unwrap_err();
        limits.push(began.elapsed().as_secs());
    }
    assert_eq!(limits, [5, 10, 10, 10, 20]);
}

#[tokio::test(start_paused = true)]
async fn a_request_times_out_only_after_its_last_progress() {
    let began = Instant::now();
    let trickle = async {
        for _ in 0..100 {
            sleep(20 * SECOND).await;
            attempt::allow(SILENCE_MAX);
        }
        std::future::pending().await
    };
    attempt::run::<()>(SILENCE_MAX, false, || Box::pin(trickle)).await.unwrap_err();
    assert_eq!(began.elapsed().as_secs(), 2_030);
}

#[tokio::test(start_paused = true)]
async fn a_reader_outlasts_minutes_of_errors_and_reports_them() {
    let reports = Arc::new(AtomicU32::new(0));
    let counted = Arc::clone(&reports);
    let archive = failing(ErrorKind::Other, 240 * SECOND).patient().on_retry(move |_| {
        counted.fetch_add(1, Ordering::Relaxed);
    });
    assert!(join_all((0..8).map(|_| archive.list_top())).await.iter().all(Result::is_ok));
    assert!((16..=24).contains(&reports.load(Ordering::Relaxed)));
}

#[tokio::test(start_paused = true)]
async fn the_kind_of_an_error_decides_when_a_reader_fails() {
    for (kind, seconds) in
        [(ErrorKind::PermissionDenied, 0..1), (ErrorKind::NotConnected, 15..21), (ErrorKind::Other, 300..306)]
    {
        let began = Instant::now();
        failing(kind, 3_600 * SECOND).history().await.unwrap_err();
        assert!(seconds.contains(&began.elapsed().as_secs()), "{kind}: {:?}", began.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn the_default_methods_sort_a_listing_and_outlast_slow_or_failing_deletions() {
    let archive = slow(16_000);
    assert_eq!(archive.list_page("group", "a").await.unwrap().files, ["b", "c"]);
    archive.delete_all(&vec![String::new(); 100]).await.unwrap();
    failing(ErrorKind::Other, SECOND).delete_all(&[String::new()]).await.unwrap();
}
