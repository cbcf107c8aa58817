//! The default name of a build.

use std::fs::File;
use std::io::Read;
use std::sync::OnceLock;

use netkernel::host;
use xxhash_rust::xxh3::Xxh3;

/// Twelve digits of the hash of the program's file, which the first call reads. `None` if it is unreadable, and in a simulation,
/// whose builds share one file.
#[must_use]
pub fn build_of_program() -> Option<String> {
    static EXECUTABLE: OnceLock<Option<u64>> = OnceLock::new();
    let hash = if host::has_simulated_clock() { None } else { *EXECUTABLE.get_or_init(hash_of_executable) };
    Some(format!("{:012x}", hash? >> 16))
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
