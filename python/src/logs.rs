//! Forwards a node's log to Python's `logging`, through the handler threads.

use std::fmt::{Debug, Write};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

use crate::serving::Queue;

/// The nodes of this process. The first running node forwards the whole log. Each event's text names its node.
static NODES: Mutex<Vec<Weak<Queue>>> = Mutex::new(Vec::new());

/// Makes this node's threads forward the log.
pub(crate) fn take(queue: &Arc<Queue>) {
    // Another subscriber is there if this is not the first node.
    let _known = tracing::subscriber::set_global_default(Logs);
    let mut nodes = NODES.lock().unwrap_or_else(PoisonError::into_inner);
    nodes.retain(|node| node.strong_count() > 0);
    nodes.push(Arc::downgrade(queue));
}

/// Takes events from `info` on, and no spans.
struct Logs;

impl Subscriber for Logs {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && *metadata.level() <= Level::INFO
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::INFO)
    }

    fn event(&self, event: &Event<'_>) {
        let mut line = Line::default();
        event.record(&mut line);
        let level = match *event.metadata().level() {
            Level::ERROR => 40,
            Level::WARN => 30,
            _ => 20,
        };
        let nodes = NODES.lock().unwrap_or_else(PoisonError::into_inner);
        let running = nodes.iter().filter_map(Weak::upgrade).find(|node| node.is_open());
        drop(nodes);
        if let Some(node) = running {
            node.log(level, format!("{}{}", line.message, line.fields));
        }
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}

/// An event as a line: what it says, then its fields.
#[derive(Default)]
struct Line {
    message: String,
    fields: String,
}

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        let written = match field.name() {
            // An event may have a field of that name besides.
            "message" if self.message.is_empty() => write!(self.message, "{value:?}"),
            name => write!(self.fields, " {name}={value:?}"),
        };
        written.expect("a text takes all that is written");
    }
}
