//! The process's limit of open files, and how its connections share that.
//!
//! POSIX gives each new file the lowest free descriptor. So the number of a descriptor shows how many are in use in the whole process.
//!
//! | descriptors | may be taken by |
//! |---|---|
//! | the first three quarters, or all but 4,096 | anything, including the clients of an HTTP server |
//! | up to the last 32, or the last eighth | sessions of the mesh, and everything in the next row |
//! | the rest | files, probes, name lookups and operators |
//!
//! Other systems than Unix have no such limit.

/// Raises the soft limit to 32,768, or as far as the system allows. Shells, services and containers often start with 1,024.
pub fn raise_limit() {
    #[cfg(unix)]
    for wanted in WANTED {
        use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
        let limit = getrlimit(Resource::Nofile);
        let wanted = limit.maximum.map_or(wanted, |hard| hard.min(wanted));
        let is_enough = limit.current.is_none_or(|soft| soft >= wanted);
        if is_enough || setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), ..limit }).is_ok() {
            return;
        }
    }
}

/// How many descriptors the connections of outside clients may take, if nothing else is open.
#[must_use]
pub fn for_clients() -> usize {
    limit().and_then(|limit| usize::try_from(clients_end(limit)).ok()).unwrap_or(usize::MAX)
}

/// Whether a descriptor is free that the connection of an outside client may take.
#[must_use]
pub fn has_room_for_client() -> bool {
    #[cfg(unix)]
    if let Some(limit) = limit() {
        return match std::fs::File::open("/") {
            Ok(lowest) => number(&lowest) < clients_end(limit),
            Err(error) => rustix::io::Errno::from_io_error(&error) != Some(rustix::io::Errno::MFILE),
        };
    }
    true
}

/// Whether a stream has one of the descriptors that no session of the mesh may keep.
#[cfg(unix)]
pub(crate) fn is_reserved(stream: &tokio::net::TcpStream) -> bool {
    limit().is_some_and(|limit| number(stream) >= sessions_end(limit))
}

#[cfg(not(unix))]
pub(crate) fn is_reserved(_stream: &tokio::net::TcpStream) -> bool {
    false
}

#[cfg(unix)]
fn limit() -> Option<u64> {
    rustix::process::getrlimit(rustix::process::Resource::Nofile).current
}

#[cfg(not(unix))]
fn limit() -> Option<u64> {
    None
}

#[cfg(unix)]
fn number(file: &impl std::os::fd::AsRawFd) -> u64 {
    u64::try_from(file.as_raw_fd()).unwrap_or_default()
}

fn clients_end(limit: u64) -> u64 {
    limit - (limit / 4).min(4_096)
}

#[cfg(unix)]
fn sessions_end(limit: u64) -> u64 {
    limit - (limit / 8).min(32)
}

/// The first covers a full HTTP server, and two connections to each of 4,096 members. macOS may refuse more than the second.
#[cfg(unix)]
const WANTED: [u64; 2] = [32_768, 10_240];

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    fn each_reserve_is_a_small_part_of_the_limit() {
        let limits = [16, 256, 1_024, 32_768];
        assert_eq!(limits.map(clients_end), [12, 192, 768, 28_672]);
        assert_eq!(limits.map(sessions_end), [14, 224, 992, 32_736]);
    }
}
