//! Sends the log lines and panics of a run's thread to its timeline.

use std::cell::RefCell;
use std::fmt::{self, Write};
use std::panic::{self, PanicHookInfo};
use std::sync::Once;

use tracing::field::Field;
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

use super::World;

/// Where a panic happened, and its message.
pub(super) struct Panic {
    pub(super) location: String,
    pub(super) message: String,
}

thread_local! {
    static WORLD: RefCell<Option<World>> = const { RefCell::new(None) };
    static FIRST_PANIC: RefCell<Option<Panic>> = const { RefCell::new(None) };
}

/// Runs `work` with `world` as the thread's current world.
pub(super) fn within(world: &World, work: impl FnOnce()) {
    static HOOK: Once = Once::new();
    HOOK.call_once(Hook::install);
    WORLD.set(Some(world.clone()));
    tracing::subscriber::with_default(Logger(world.clone()), work);
    WORLD.set(None);
}

/// The process's panic hook. It passes the panics of other threads to the hook before it.
struct Hook(Box<dyn Fn(&PanicHookInfo<'_>) + Send + Sync>);

impl Hook {
    fn install() {
        let hook = Self(panic::take_hook());
        panic::set_hook(Box::new(move |info| hook.call(info)));
    }

    fn call(&self, info: &PanicHookInfo<'_>) {
        match current() {
            Some(world) => record(&world, info),
            None => self.0(info),
        }
    }
}

/// A program that sets its own hook drops this one. Without it, panics that tokio catches would pass unnoticed.
impl Drop for Hook {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            Self::install();
        }
    }
}

pub(super) fn current() -> Option<World> {
    WORLD.try_with(|world| world.borrow().clone()).ok().flatten()
}

/// The first panic of a live process since the last call, even if a supervisor or the runtime has caught it.
pub(super) fn take_panic() -> Option<Panic> {
    FIRST_PANIC.take()
}

fn record(world: &World, info: &PanicHookInfo<'_>) {
    // If the state is locked, a method of the world has panicked, for example at an unknown name.
    if world.try_state().is_some_and(|state| state.is_running_dead_process()) {
        return;
    }
    let payload = info.payload();
    let text = payload.downcast_ref::<String>().map(String::as_str);
    let message = text.or_else(|| payload.downcast_ref::<&str>().copied()).unwrap_or("no message").to_owned();
    let location = info.location().map_or_default(ToString::to_string);
    FIRST_PANIC.with_borrow_mut(|first| {
        first.get_or_insert(Panic { location, message });
    });
}

struct Logger(World);

impl Subscriber for Logger {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && *metadata.level() <= Level::INFO
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::INFO)
    }

    fn event(&self, event: &Event<'_>) {
        let mut line = event.metadata().level().to_string();
        event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
            let _infallible = match field.name() {
                "message" => write!(line, " {value:?}"),
                name => write!(line, " {name}={value:?}"),
            };
        });
        let mut state = self.0.state();
        if let Some(process) = state.live_process() {
            let now_ms = state.now_ms;
            state.timeline.log(now_ms, process.machine, line);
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
