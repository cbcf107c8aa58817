//! Durable servers in traces and metrics.

use clusterluck::genserver::trace::{Trace, TraceContext};
use clusterluck::metrics::open_metrics;

use super::notebook::Step::{Panic, WriteTrace};
use super::notebook::{Do, Site, on_nodes};

#[test]
fn a_trace_continues_into_the_handler_with_its_state() {
    on_nodes(3, |site| async move {
        let request = TraceContext::new([0x4b; 16], [0xb7; 8], 1);
        for node in site.world.members() {
            let (trace, key) = (Trace::new(request, "vendor=7"), node.clone());
            let call = site
                .on(&node, |app| async move { trace.run(app.key(&key).call(Do(vec![WriteTrace]))).await });
            assert_eq!(call.await??, [format!("{} vendor=7", request.unwrap())]);
            assert_eq!(site.call(&node, &node, [WriteTrace]).await?.len(), 1, "the next call has no trace");
        }
        Ok(())
    });
}

async fn metrics(site: &Site, node: &str) -> String {
    site.on(node, |app| async move { open_metrics(&app.cluster.metrics()) }).await.unwrap()
}

#[test]
fn the_leader_counts_the_handler_and_the_caller_counts_the_whole_call() {
    on_nodes(3, |site| async move {
        site.call("n1", "ada", []).await?;
        let (leader, caller) = site.leader("n1", "ada").await;
        site.call(&caller, "ada", [Panic]).await.unwrap_err();
        let (at_leader, at_caller) = (metrics(&site, &leader).await, metrics(&site, &caller).await);
        for (text, line) in [
            (&at_leader, r#"call_duration_seconds_count{layer="durable",server="notes",message="Do"} 2.0"#),
            (
                &at_leader,
                r#"call_errors_total{layer="durable",server="notes",message="Do",error="exited"} 1.0"#,
            ),
            (&at_caller, r#"{layer="durable_store",name="",operation="call",error="rolled_back"} 1.0"#),
        ] {
            assert!(text.contains(line), "no {line} in {text}");
        }
        assert!(!at_leader.contains("fsync_duration_seconds_count"), "the host's disk is not the node's");
        Ok(())
    });
}
