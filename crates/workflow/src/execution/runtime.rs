//! The runtime for the code of users, so that a step which blocks takes no thread from the store or from a worker's heartbeat.
//!
//! A process has one, which never ends. A pool of connections that a step has opened may outlive its node.

use std::sync::OnceLock;

use tokio::runtime::{Builder, Handle, Runtime, RuntimeFlavor};

/// Runs `body` so that the tasks and the blocking work that it creates belong to that runtime.
///
/// A current-thread runtime keeps them, because its clock may be paused or simulated.
pub fn isolated<T>(body: impl FnOnce() -> T) -> T {
    let _entered = runtime().map(Runtime::enter);
    body()
}

pub(crate) fn can_isolate() -> bool {
    runtime().is_some()
}

/// Lets the store's threads have the cores first. Only Linux has a priority for each thread, and child processes inherit it.
pub(crate) fn lower_priority_of_thread() {
    #[cfg(target_os = "linux")]
    if std::thread::current().name() == Some(THREAD_NAME) {
        /// About a tenth of a normal thread's share.
        const NICENESS: i32 = 10;
        if rustix::process::getpriority_process(None).is_ok_and(|niceness| niceness < NICENESS) {
            let _a_sandbox_may_forbid_it = rustix::process::setpriority_process(None, NICENESS);
        }
    }
}

fn runtime() -> Option<&'static Runtime> {
    static RUNTIME: OnceLock<Option<Runtime>> = OnceLock::new();
    let current = Handle::try_current()
        .ok()
        .filter(|current| current.runtime_flavor() == RuntimeFlavor::MultiThread)?;
    RUNTIME.get_or_init(|| build(current.metrics().num_workers())).as_ref()
}

fn build(threads_of_program: usize) -> Option<Runtime> {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    Builder::new_multi_thread()
        .thread_name(THREAD_NAME)
        .worker_threads(threads_of_program.max(cores))
        .thread_stack_size(STACK_BYTES)
        .max_blocking_threads(BLOCKING_THREADS_MAX)
        .enable_all()
        .build()
        .inspect_err(|error| {
            tracing::error!(
                error = error.to_string(),
                "steps share the program's threads, because their runtime cannot start"
            );
        })
        .ok()
}

const THREAD_NAME: &str = "workflow-steps";
/// The program may have raised tokio's 2 MiB for its steps, and tokio does not reveal that. Unused stack takes no memory.
const STACK_BYTES: usize = if usize::BITS < 64 { 8 << 20 } else { 64 << 20 };
/// Each kind has a lower limit, for which its attempts wait before their timeouts begin.
const BLOCKING_THREADS_MAX: usize = 4_096;
