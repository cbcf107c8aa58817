//! A held lock, and the request for it.

use std::fmt;
use std::future::IntoFuture;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use netcore::{ServerName, host};
use tokio::time::{Instant, timeout, timeout_at};

use crate::error::{LockError, ReleaseError, Unavailable};
use crate::events::Event;
use crate::locks::Handle;
use crate::proto::{Ask, Mode, Outcome, SessionId, Token};
use crate::session::{ANSWERED_WITHIN, Session, Ticket};
use crate::wire::{Message, Reply};

/// A lock or semaphore slot. This process holds it until it is released, dropped or lost.
///
/// A process that is paused beyond its lease can still write once more. The resource that it writes to must check the
/// [token](Self::token).
#[must_use = "dropping it releases the lock"]
pub struct Lock {
    handle: Arc<Handle>,
    session: SessionId,
    name: ServerName,
    token: Token,
}

impl Lock {
    /// The fencing token, which is higher than that of every earlier grant of any name. Send it with each write, and
    /// reject writes whose token is lower than the highest seen.
    #[must_use]
    pub fn token(&self) -> u64 {
        self.token.0
    }

    /// The lock's name.
    #[must_use]
    pub fn name(&self) -> &str {
        self.name.as_str()
    }

    /// Whether the lock is certainly held now. It can be lost immediately afterwards: see [`token`](Self::token).
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.handle.session.holds(self.session, self.token)
    }

    /// Waits until the lock is lost: the lease expired because no quorum of the voters was reachable, or an operator released
    /// the lock. This completes before the lock is granted to another holder.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    pub async fn lost(&self) {
        self.handle.session.until_lost(self.session, self.token).await;
    }

    /// Releases the lock, and waits until the next waiter can acquire it.
    ///
    /// # Errors
    ///
    /// [`ReleaseError`]
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, the lock is released in the background.
    pub async fn release(self) -> Result<(), ReleaseError> {
        let (session, name, token) = (&self.handle.session, self.name.clone(), self.token);
        let lost = || ReleaseError::Lost { name: self.name.to_string(), token: token.0 };
        let receipt = session.release(self.session, name.clone(), token).ok_or_else(lost)?;
        let mut releasing = Releasing(Some(&self));
        let within = session.route.allowed(ANSWERED_WITHIN * 2);
        match timeout(within, receipt).await {
            // If it was retried, the first attempt may have released it.
            Ok(Ok((Reply::Outcome(Outcome::NotHeld), 1))) => {
                releasing.0 = None;
                session.lost(vec![(name, token)]);
                Err(lost())
            }
            Ok(Ok(_)) => Ok(()),
            _ => Err(session.route.unavailable(within).into()),
        }
    }

    fn report_release(&self) {
        self.handle.session.emit(Event::Released { name: self.name.to_string(), token: self.token.0 });
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        if self.handle.session.release(self.session, self.name.clone(), self.token).is_some() {
            self.report_release();
        }
    }
}

/// Reports a release however the wait for its receipt ends, unless the lock turns out to be lost.
struct Releasing<'a>(Option<&'a Lock>);

impl Drop for Releasing<'_> {
    fn drop(&mut self) {
        if let Some(lock) = self.0 {
            lock.report_release();
        }
    }
}

impl fmt::Debug for Lock {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = formatter.debug_struct("Lock");
        shown.field("name", &self.name).field("token", &self.token.0).finish_non_exhaustive()
    }
}

/// A request for a lock. Await it to acquire the lock.
#[must_use = "nothing is requested until it is awaited"]
#[derive(Debug)]
pub struct Acquire {
    pub(crate) handle: Arc<Handle>,
    pub(crate) name: String,
    pub(crate) mode: Mode,
    /// `None` means not to wait.
    pub(crate) within: Option<Duration>,
}

impl Acquire {
    /// How long to wait in the queue. Default 30 s. Inside a handler the wait ends before the deadline of the handler's caller.
    ///
    /// After the wait it is requested once more [at once](Self::at_once), so a short wait never reports a free lock as held.
    pub fn within(mut self, within: Duration) -> Self {
        self.within = Some(within);
        self
    }

    /// Does not wait. If the lock has other holders or waiters, it fails with [`LockError::Held`].
    pub fn at_once(mut self) -> Self {
        self.within = None;
        self
    }

    async fn run(self) -> Result<Lock, LockError> {
        let Self { handle, name, mode, within } = self;
        let name = ServerName::new(name)?;
        let (session, mut waits) = (&handle.session, within.is_some());
        // An inherited deadline must leave time to withdraw the request.
        let allowed = session.route.allowed(WAIT_MAX);
        let within = within.unwrap_or(ANSWERED_WITHIN * 2).min(allowed - (allowed / 4).min(WITHDRAWN_WITHIN));
        let (mut deadline, waited) = (Instant::now() + within, if waits { within } else { Duration::ZERO });
        let unavailable = |why: &str| Unavailable { within, why: why.to_owned() };
        loop {
            let ticket = match timeout_at(deadline, session.ask(&name)).await {
                Ok(ticket) => ticket.ok_or_else(|| unavailable("this node's session for locks is closed"))?,
                Err(_) => return Err(session.route.unavailable(within).into()),
            };
            let mut pending = Pending { session, ticket: &ticket, name: Some(name.clone()) };
            let ask =
                Ask { session: ticket.session, request: ticket.request, name: name.clone(), mode, waits };
            let (ask, left) = (Message::Ask(ask), deadline.saturating_duration_since(Instant::now()));
            let answer = host::select! {
                answer = session.route.ask(&ask, left, ANSWERED_WITHIN) => answer,
                // The request ends with its session, and is repeated in the next one.
                () = ticket.tasks.stopped() => continue,
            };
            let outcome = match answer {
                Ok((_, Reply::Outcome(outcome))) => outcome,
                Ok((node, _)) => {
                    return Err(unavailable(&format!("`{node}` sent an unexpected reply")).into());
                }
                // The last attempt had only the rest of the caller's time. The request is withdrawn in the background.
                Err(_) if !waits && !waited.is_zero() => {
                    return Err(LockError::Held { name: name.to_string(), within: waited });
                }
                // A leader is reachable. The request was queued, or the time was too short for its answer.
                Err(_) if pending.withdraw().await && waits => {
                    (waits, deadline) =
                        (false, Instant::now() + session.route.allowed(2 * WITHDRAWN_WITHIN) / 2);
                    continue;
                }
                Err(error) => return Err(error.into()),
            };
            pending.name = None;
            let text = name.to_string();
            let denied = match outcome {
                Outcome::Granted(token) if session.granted(&ticket, name.clone(), token) => {
                    session.emit(Event::Granted { name: text, token: token.0 });
                    return Ok(Lock { handle: Arc::clone(&handle), session: ticket.session, name, token });
                }
                Outcome::Held => LockError::Held { name: text, within: waited },
                Outcome::InUseAs(kind) => LockError::InUseAs { name: text, kind },
                Outcome::Full => LockError::Full,
                // The session ended during the wait. A new session begins.
                _ => {
                    session.end(ticket.session);
                    continue;
                }
            };
            session.denied(&ticket);
            return Err(denied);
        }
    }
}

impl IntoFuture for Acquire {
    type Output = Result<Lock, LockError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        let name = |error: &LockError| match error {
            LockError::Held { .. } => "conflict",
            LockError::Full => "overloaded",
            LockError::Unavailable(_) => "unavailable",
            _ => "invalid",
        };
        let operations = Arc::clone(&self.handle.session.route.operations);
        Box::pin(async move { operations.measure("acquire", name, std::pin::pin!(self.run())).await })
    }
}

/// A request that is withdrawn unless it is settled, also when its future is dropped.
struct Pending<'a> {
    session: &'a Arc<Session>,
    ticket: &'a Ticket,
    /// `None` once it is settled or withdrawn.
    name: Option<ServerName>,
}

impl Pending<'_> {
    /// Withdraws the request now. False if no leader has confirmed that yet.
    async fn withdraw(&mut self) -> bool {
        let Some(receipt) = self.name.take().and_then(|name| self.session.withdraw(self.ticket, name)) else {
            return false;
        };
        let receipt = timeout(self.session.route.allowed(WITHDRAWN_WITHIN), receipt).await;
        matches!(receipt, Ok(Ok((Reply::Outcome(_), _))))
    }
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        if let Some(name) = self.name.take() {
            self.session.withdraw(self.ticket, name);
        }
    }
}

/// A limit that keeps the deadline from overflowing.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(30 * 24 * 3_600);
/// A withdrawal takes two round trips, or three with a redirect.
const WITHDRAWN_WITHIN: Duration = Duration::from_secs(2);
