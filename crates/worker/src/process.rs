//! The processes that an attempt starts. They end with it.

use std::io;
use std::process::{self, ChildStderr, ChildStdin, ChildStdout, Command, ExitStatus};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use workflow::__worker::{Activity, locked};
use workflow::Failure;

/// A process from [`Attempt::spawn`](crate::Attempt::spawn). It ends with its attempt, whether or not this is dropped.
#[derive(Debug)]
pub struct Child {
    /// As in [`std::process::Child`]. Its pipes block, so an async task converts them, as with `tokio::process::ChildStdin::from_std`.
    pub stdin: Option<ChildStdin>,
    /// Likewise.
    pub stdout: Option<ChildStdout>,
    /// Likewise.
    pub stderr: Option<ChildStderr>,
    group: Arc<Mutex<Group>>,
    activity: Arc<Activity>,
}

/// Those of one attempt.
#[derive(Default)]
pub(crate) struct Children(Mutex<Family>);

#[derive(Default)]
struct Family {
    groups: Vec<Arc<Mutex<Group>>>,
    is_killed: bool,
}

/// A process with its own children. Until it is reaped, no other process can get its id.
#[derive(Debug)]
struct Group {
    leader: process::Child,
    is_reaped: bool,
}

impl Child {
    /// Its process id.
    #[must_use]
    pub fn id(&self) -> u32 {
        locked(&self.group).leader.id()
    }

    /// Closes its input, and waits for its exit. It is cancel safe.
    ///
    /// # Errors
    ///
    /// That of [`check`](crate::Attempt::check) if the attempt must stop, or that of the operating system. An exit code is no error.
    pub async fn wait(&mut self) -> Result<ExitStatus, Failure> {
        loop {
            match self.try_wait()? {
                Some(status) => return Ok(status),
                None => tokio::time::sleep(POLL_PAUSE).await,
            }
        }
    }

    /// Like [`wait`](Self::wait), for a blocking task.
    ///
    /// # Errors
    ///
    /// As for `wait`.
    pub fn wait_blocking(&mut self) -> Result<ExitStatus, Failure> {
        loop {
            match self.try_wait()? {
                Some(status) => return Ok(status),
                None => std::thread::sleep(POLL_PAUSE),
            }
        }
    }

    fn try_wait(&mut self) -> Result<Option<ExitStatus>, Failure> {
        self.stdin = None;
        let status = locked(&self.group).try_wait()?;
        if !status.is_some_and(|status| status.success()) {
            self.activity.check()?;
        }
        Ok(status)
    }
}

impl Children {
    pub(crate) fn spawn(&self, command: &mut Command, activity: &Arc<Activity>) -> Result<Child, Failure> {
        let family = &mut *locked(&self.0);
        activity.check()?;
        if family.is_killed {
            return Err(Failure::new("its attempt has ended"));
        }
        let mut leader = platform::spawn(command).map_err(|error| {
            Failure::new(format_args!("cannot start `{}`: {error}", command.get_program().display()))
        })?;
        let child = Child {
            stdin: leader.stdin.take(),
            stdout: leader.stdout.take(),
            stderr: leader.stderr.take(),
            group: Arc::new(Mutex::new(Group { leader, is_reaped: false })),
            activity: Arc::clone(activity),
        };
        family.reap();
        family.groups.push(Arc::clone(&child.group));
        Ok(child)
    }

    /// Kills all of them, and refuses further ones.
    pub(crate) fn kill(&self) {
        let family = &mut *locked(&self.0);
        family.is_killed = true;
        for group in &family.groups {
            let group = &mut *locked(group);
            if !group.is_reaped {
                platform::kill(&mut group.leader);
            }
        }
    }

    /// Kills all of them, and waits for their exits.
    pub(crate) async fn end(&self) {
        self.kill();
        while locked(&self.0).reap() > 0 {
            tokio::time::sleep(POLL_PAUSE).await;
        }
    }
}

impl Family {
    /// Returns how many still run.
    fn reap(&mut self) -> usize {
        self.groups.retain(|group| matches!(locked(group).try_wait(), Ok(None)));
        self.groups.len()
    }
}

impl Group {
    /// The rest of the group ends with its leader.
    fn try_wait(&mut self) -> io::Result<Option<ExitStatus>> {
        if !self.is_reaped {
            if !platform::has_exited(&mut self.leader)? {
                return Ok(None);
            }
            platform::kill(&mut self.leader);
            self.is_reaped = true;
        }
        self.leader.try_wait()
    }
}

#[cfg(any(target_os = "linux", target_os = "macos"))]
mod platform {
    use std::io;
    use std::os::unix::process::CommandExt;
    use std::process::{Child, Command};

    use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process_group, waitid};

    /// The process leads a new session, and so a new group. A group in the worker's session would be in the background of the
    /// worker's terminal, which stops a process that reads from it or sets its modes.
    #[expect(unsafe_code, reason = "`CommandExt::setsid` is unstable")]
    pub(super) fn spawn(command: &mut Command) -> io::Result<Child> {
        // SAFETY: between `fork` and `exec` it makes only system calls, which take no pointers, allocate nothing and lock nothing.
        unsafe {
            command.pre_exec(|| {
                // The leader of a group cannot start a session, so it leaves a group that the caller has asked for. Both
                // fail if it leads a session already, as after this hook from an earlier use of the command.
                if libc::setsid() == -1 {
                    libc::setpgid(0, libc::getpgid(libc::getppid()));
                    libc::setsid();
                }
                Ok(())
            });
        }
        command.spawn()
    }

    /// It does not reap the process.
    pub(super) fn has_exited(leader: &mut Child) -> io::Result<bool> {
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        Ok(waitid(WaitId::Pid(Pid::from_child(leader)), options)?.is_some())
    }

    pub(super) fn kill(leader: &mut Child) {
        let _may_be_empty = kill_process_group(Pid::from_child(leader), Signal::KILL);
        let _may_have_left_its_group = leader.kill();
    }
}

#[cfg(not(any(target_os = "linux", target_os = "macos")))]
mod platform {
    use std::io;
    use std::process::{Child, Command};

    pub(super) fn spawn(command: &mut Command) -> io::Result<Child> {
        command.spawn()
    }

    pub(super) fn has_exited(leader: &mut Child) -> io::Result<bool> {
        Ok(leader.try_wait()?.is_some())
    }

    pub(super) fn kill(leader: &mut Child) {
        let _may_have_exited = leader.kill();
    }
}

/// Waiting for a signal instead would need a handler in the user's process.
const POLL_PAUSE: Duration = Duration::from_millis(10);
