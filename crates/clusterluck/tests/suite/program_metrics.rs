//! A program's own metrics, beside those of its node.

use std::sync::mpsc::sync_channel;

use clusterluck::netkernel::MemoryNetwork;

use crate::common::{SECOND, node};

// A paused clock stands still while a blocking thread runs, so no function times out by itself.
#[tokio::test(start_paused = true)]
async fn a_wrong_function_loses_only_its_own_metrics() {
    let network = MemoryNetwork::new();
    let node = node(&network, "ash").await;
    assert!(!node.render_metrics().await.contains("sources_failed"));
    node.add_metrics(|| panic!("a bug"));
    node.add_metrics(|| "orders 1\n# EOF\n".to_owned());
    node.add_metrics(|| "omitted 1\norders 2".to_owned());
    node.add_metrics(|| "omitted 1\n<html>".to_owned());
    let mut scrapes = 0;
    node.add_metrics(move || {
        scrapes += 1;
        format!("scrapes {scrapes}")
    });
    for scrapes in ["\nscrapes 1.0\n", "\nscrapes 2.0\n"] {
        let text = node.render_metrics().await;
        for line in [scrapes, "\norders 1.0\n", "\nclusterluck_uptime_seconds "] {
            assert!(text.contains(line), "no `{line}` in: {text}");
        }
        assert!(text.ends_with("\nclusterluck_metrics_sources_failed 3.0\n# EOF\n"), "{text}");
        assert_eq!((text.matches("# EOF").count(), text.matches("\nomitted").count()), (1, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn a_function_that_hangs_is_omitted_until_it_returns() {
    let network = MemoryNetwork::new();
    let node = node(&network, "ash").await;
    let (release, released) = sync_channel::<()>(0);
    let mut calls = 0;
    node.add_metrics(move || {
        released.recv().unwrap_err();
        calls += 1;
        format!("calls {calls}")
    });
    for _ in 0..2 {
        let clock = async {
            for _ in 0..100 {
                tokio::time::advance(SECOND / 10).await;
            }
        };
        let text = tokio::select! {
            text = node.render_metrics() => text,
            () = clock => panic!("the scrape waits for the function"),
        };
        assert!(text.contains("\nclusterluck_metrics_sources_failed 1.0\n"), "{text}");
    }
    drop(release);
    let text = node.render_metrics().await;
    assert!(text.contains("\ncalls 2.0\n"), "the second scrape must not call it: {text}");
}
