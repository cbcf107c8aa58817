//! The spans of workflows and transactions.

use std::cell::RefCell;
use std::fmt::Debug;

use genserver::trace::{TraceContext, Tracer, set_tracer};
use sim::SECOND;
use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Instrument, Metadata, Span, Subscriber};
use workflow::Workflow;
use workflow::names::Signal;

use super::flows::{CounterMethods, Outcome, Outside, counter, defaults, on_flows, run};

// A simulation has one thread. On all others the tracer finds no span, so the other tests of this program are unaffected.
thread_local! {
    static SPANS: RefCell<Vec<Known>> = const { RefCell::new(Vec::new()) };
    static ENTERED: RefCell<Vec<u64>> = const { RefCell::new(Vec::new()) };
}

struct Known {
    /// The id of the first span of its trace.
    trace: u64,
    /// The name and key of each span from there to this one.
    path: String,
}

/// Records the spans of its thread. Their ids count from 1.
struct Spans;

impl Subscriber for Spans {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_span() && ["genserver::trace", module_path!()].contains(&metadata.target())
    }

    fn new_span(&self, attributes: &Attributes<'_>) -> Id {
        let mut words = Vec::new();
        attributes.record(&mut |field: &Field, value: &dyn Debug| {
            if ["otel.name", "key"].contains(&field.name()) {
                words.push(format!("{value:?}").replace('"', ""));
            }
        });
        SPANS.with_borrow_mut(|spans| {
            let id = spans.len() as u64 + 1;
            spans.push(Known { trace: id, path: words.join(": ") });
            Id::from_u64(id)
        })
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn event(&self, _: &Event<'_>) {}

    fn enter(&self, id: &Id) {
        ENTERED.with_borrow_mut(|entered| entered.push(id.into_u64()));
    }

    fn exit(&self, _: &Id) {
        ENTERED.with_borrow_mut(Vec::pop);
    }
}

impl Tracer for Spans {
    fn current(&self) -> Option<TraceContext> {
        let id = ENTERED.with_borrow(|entered| entered.last().copied())?;
        let trace = SPANS.with_borrow(|spans| spans[place(id)].trace);
        TraceContext::new(u128::from(trace).to_be_bytes(), id.to_be_bytes(), 1)
    }

    fn adopt(&self, span: &Span, parent: TraceContext) {
        let Some(id) = span.id() else { return };
        SPANS.with_borrow_mut(|spans| {
            let parents = spans[place(u64::from_be_bytes(parent.span_id()))].path.clone();
            let child = &mut spans[place(id.into_u64())];
            child.trace = u128::from_be_bytes(parent.trace_id()).try_into().unwrap();
            child.path = format!("{parents} > {}", child.path);
        });
    }
}

fn place(id: u64) -> usize {
    usize::try_from(id).unwrap() - 1
}

/// The paths of the spans in the trace that begins with `request`.
fn paths(request: &Span) -> Vec<String> {
    let trace = request.id().unwrap().into_u64();
    SPANS.with_borrow(|spans| {
        spans.iter().filter(|span| span.trace == trace).map(|span| span.path.clone()).collect()
    })
}

async fn three_steps(wf: Workflow, outside: Outside, _: u64) -> Outcome {
    outside.ran.step(&wf, "first").await?;
    wf.sleep("night", 3 * SECOND).await?;
    outside.ran.step(&wf, "rested").await?;
    wf.receive(Signal::<()>::named("go")).await?;
    outside.ran.step(&wf, "moved").await
}

#[test]
fn a_run_and_a_transaction_have_their_spans_in_the_trace_of_their_caller() {
    set_tracer(Spans).unwrap();
    on_flows(3, three_steps, defaults, |site, _| async move {
        let _recording = tracing::subscriber::set_default(Spans);
        let [order, shipment, transfer] =
            ["order", "shipment", "transfer"].map(|name| tracing::info_span!("request", otel.name = name));

        let request = order.clone();
        site.with(|store| async move { run(&store, "17").start(&0).await }.instrument(request)).await?;
        site.world.run_for(4 * SECOND).await;
        let leader = site.with(async |store| {
            assert!(run(&store, "17").describe().await.unwrap().pending.contains_key("go"));
            store.kind::<()>("workflow:flows").key("17").inspect().await
        });
        let leader = leader.await?.leader.to_string();
        site.world.kill(&leader);
        let (survivor, request) = (if leader == "n1" { "n2" } else { "n1" }, shipment.clone());
        let ended = site.on(survivor, |app| {
            async move {
                run(&app.store, "17").send(Signal::named("go"), &()).timeout(30 * SECOND).await?;
                run(&app.store, "17").result().await
            }
            .instrument(request)
        });
        assert_eq!(ended.await??, "moved");
        let mut steps = paths(&order);
        steps.retain(|path| path.contains("step"));
        let expected = ["first", "rested", "moved"];
        assert_eq!(steps, expected.map(|name| format!("order > workflow flows: 17 > workflow step: {name}")));
        let wakings = paths(&order).iter().filter(|path| path.ends_with("flows: 17")).count();
        assert_eq!(wakings, 3, "the function left memory for the sleep and for the signal");
        let is_moved = paths(&shipment).iter().any(|path| path.contains("workflow"));
        assert!(!is_moved, "a signal does not move the run into its trace");

        let request = transfer.clone();
        let committed = site.on(survivor, |app| {
            async move {
                let calls = (counter(&app.store, "ada").add(1), counter(&app.store, "bob").add(1));
                app.store.atomically(calls).timeout(30 * SECOND).await
            }
            .instrument(request)
        });
        assert_eq!(committed.await???, (1, 1));
        let transaction = "transfer > transaction: counters/bob";
        let lock = |key| format!("{transaction} > lock: counters/{key}");
        let turn = |key| format!("{} > CounterAdd", lock(key));
        let expected =
            ["transfer".into(), transaction.into(), lock("ada"), turn("ada"), lock("bob"), turn("bob")];
        assert_eq!(paths(&transfer), expected);

        site.on(survivor, async |app| run(&app.store, "18").start(&0).await).await??;
        site.world.run_for(4 * SECOND).await;
        let untraced = "workflow start: 18 > workflow flows: 18 > workflow step: rested";
        assert!(SPANS.with_borrow(|spans| spans.iter().any(|span| span.path == untraced)));
        Ok(())
    });
}
