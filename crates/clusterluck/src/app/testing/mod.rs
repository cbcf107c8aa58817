//! Unit tests: an app on one node in memory, with mocked steps and a clock that can skip.

mod clock;
#[cfg(feature = "workflow")]
mod mocks;

use std::ops::Deref;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use ::sim::Solo;
use netkernel::{MemoryNetwork, host};
use thiserror::Error;
use tokio::runtime::{Handle, RuntimeFlavor};

use self::clock::Clock;
use super::{App, Node};
use crate::builder::Builder;
use crate::cluster::Cluster;
use crate::start_error::StartError;

/// A unit test that has not started. From [`App::test`].
#[derive(Debug)]
#[must_use = "nothing runs until `start` is awaited"]
pub struct TestBuilder {
    app: App,
    #[cfg(feature = "workflow")]
    mocks: Vec<workflow::__testing::Mock>,
}

/// An app in a unit test. It dereferences to its [`Node`]. Keep it until the test ends: it holds the node's disk and clock.
///
/// # Panics
///
/// When it is dropped, if a mock was never used or did not fit its step.
#[derive(Debug)]
#[must_use = "the node stops when it is dropped"]
pub struct Test {
    // The node is dropped first, while the thread is still on the clock's simulated machine.
    node: Node,
    clock: Clock,
    #[cfg(feature = "workflow")]
    mocks: mocks::Installed,
}

/// Why a unit test failed to start.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum TestError {
    /// The app would not start in production either.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The store has elected no leader, for example because its settings need further members.
    #[error("the store is not ready on one node: {0}")]
    NotReady(#[source] durable::Error),
    /// Only a current-thread runtime can pause its clock.
    #[error("a unit test needs a current-thread runtime: use `#[tokio::test]` without a `flavor`")]
    MultiThreadRuntime,
    /// A thread has one simulated clock.
    #[error("this thread already runs a unit test or a simulation: end that first")]
    AlreadyRunning,
    /// A mock is set twice, or its workflow is not declared.
    #[error("{reason}")]
    Mock {
        /// The first mistake.
        reason: String,
    },
}

impl App {
    /// Prepares a unit test, which runs the real engine on one node in memory. It needs the feature `sim`.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # fn app() -> clusterluck::app::App { clusterluck::app::App::new() }
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let test = app().test().start().await?;
    /// test.skip(Duration::from_secs(3 * 86_400)).await;
    /// # Ok(())
    /// # }
    /// ```
    pub fn test(self) -> TestBuilder {
        TestBuilder {
            app: self,
            #[cfg(feature = "workflow")]
            mocks: Vec::new(),
        }
    }
}

impl TestBuilder {
    /// Starts the node with one shard and no archive. It opens no file and no socket.
    ///
    /// It pauses tokio's clock for the rest of the runtime's life. The wall clock begins at 2030-01-01T00:00:00Z, and the start takes
    /// a few simulated seconds.
    ///
    /// # Errors
    ///
    /// [`TestError`]
    pub async fn start(self) -> Result<Test, TestError> {
        if !Handle::try_current()
            .is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::CurrentThread)
        {
            return Err(TestError::MultiThreadRuntime);
        }
        if host::has_simulated_clock() {
            return Err(TestError::AlreadyRunning);
        }
        let app = self.app;
        app.settings.check().map_err(StartError::from)?;
        #[cfg(feature = "workflow")]
        let (app, mocks) = mocks::install(app, self.mocks)?;
        let app = app.founder(NODE).shards(1).settings(durable::Settings::without_archive);

        let machine = Solo::enter(SystemTime::UNIX_EPOCH + FIRST_TIME);
        let node = Box::pin(app.start(node_in_memory())).await?;
        let clock = Clock::new(machine, node.store().clone());
        Box::pin(node.store().ready(READY_WITHIN)).await.map_err(TestError::NotReady)?;
        tokio::time::sleep(WARM_UP).await;
        Ok(Test {
            node,
            clock,
            #[cfg(feature = "workflow")]
            mocks: mocks::Installed(mocks),
        })
    }
}

impl Test {
    /// Moves the clock forward. Timers, reminders, schedules, retries and expiries fire in their order, each at its own time.
    ///
    /// The clock jumps from one due time to the next, but never while a step or task runs. A timer that is not stored, such as one of
    /// `cast_after` or `tokio::time`, fires at the end of the jump that passes it.
    ///
    /// It returns when the resulting commits are done, which takes some more simulated milliseconds. So `Duration::ZERO` lets
    /// all runs advance to their next wait.
    ///
    /// # Panics
    ///
    /// If a mock does not fit its step, the node has failed, or the duration is over 100 years.
    pub async fn skip(&self, duration: Duration) {
        Box::pin(self.clock.skip(duration)).await;
        #[cfg(feature = "workflow")]
        self.mocks.assert_they_fit();
    }

    /// The simulated time of day, as handlers and workflows see it.
    #[must_use]
    pub fn now(&self) -> SystemTime {
        host::time_of_day()
    }
}

impl Deref for Test {
    type Target = Node;

    fn deref(&self) -> &Node {
        &self.node
    }
}

/// Some tasks of a node outlive its [`Test`], and then see the real disk or that of the next test. Its folder can exist on neither.
fn node_in_memory() -> Builder {
    static STARTED: AtomicU64 = AtomicU64::new(0);
    let folder = format!("/dev/null/<test {}>", STARTED.fetch_add(1, Ordering::Relaxed));
    Cluster::builder(NODE)
        .cookie(crate::sim::cookie())
        .transport(MemoryNetwork::new().host(NODE))
        .listen(format!("{NODE}:0"))
        .data_dir(folder)
        .expect(1)
}

const NODE: &str = "test";
/// 2030-01-01T00:00:00Z. It is fixed, so that a test of a cron schedule passes on every day.
const FIRST_TIME: Duration = Duration::from_secs(1_893_456_000);
const READY_WITHIN: Duration = Duration::from_secs(30);
/// Schedules, the limits of queues and workers reach the store in the background, and retry until it has a leader.
const WARM_UP: Duration = Duration::from_secs(3);
