//! The default name of a build.

use std::any::TypeId;
use std::fs::File;
use std::hash::Hash;
use std::io::Read;
use std::sync::{LazyLock, OnceLock};

use netkernel::host;
use xxhash_rust::xxh3::Xxh3;

static EXECUTABLE: OnceLock<Option<u64>> = OnceLock::new();

/// Twelve digits of the hash of the program's file, which the first call reads. `None` if it is unreadable, and in a simulation,
/// whose builds share one file.
#[must_use]
pub fn build_of_program() -> Option<String> {
    let hash = if host::has_simulated_clock() { None } else { *EXECUTABLE.get_or_init(hash_of_executable) };
    Some(format!("{:012x}", hash? >> 16))
}

/// Tells a type from all others, also from itself in another build.
///
/// If [`build_of_program`] could not read the program's file, each process counts as a build of its own.
pub(crate) fn build_of_type<T: 'static>() -> u64 {
    static PROCESS: LazyLock<u64> = LazyLock::new(host::random);
    let program = if host::has_simulated_clock() {
        0
    } else {
        EXECUTABLE.get().copied().flatten().unwrap_or_else(|| *PROCESS)
    };
    let mut hash = Xxh3::new();
    (program, TypeId::of::<T>()).hash(&mut hash);
    hash.digest()
}

fn hash_of_executable() -> Option<u64> {
    // A deploy may have replaced the file at the program's path.
    let mut file = File::open("/proc/self/exe").or_else(|_| File::open(std::env::current_exe()?)).ok()?;
    let (mut hash, mut buffer) = (Xxh3::new(), vec![0; 64 << 10]);
    loop {
        match file.read(&mut buffer).ok()? {
            0 => return Some(hash.digest()),
            bytes => hash.update(&buffer[..bytes]),
        }
    }
}
