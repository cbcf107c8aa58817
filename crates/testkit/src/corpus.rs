//! The committed inputs of the fuzz targets, in `tests/corpus/<target>` of the package whose tests are running.

use std::fs;
use std::path::Path;

/// Each input, with the name of its file.
///
/// # Panics
///
/// If there is none, or one cannot be read.
#[must_use]
pub fn inputs(target: &str) -> Vec<(String, Vec<u8>)> {
    // Cargo runs a test in the folder of its package.
    let folder = Path::new("tests/corpus").join(target);
    let read = |file: std::io::Result<fs::DirEntry>| {
        let file = file?;
        Ok((file.file_name().to_string_lossy().into_owned(), fs::read(file.path())?))
    };
    let inputs = fs::read_dir(&folder).and_then(|files| files.map(read).collect());
    let inputs: Vec<_> = inputs.unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
    assert!(!inputs.is_empty(), "{} is empty", folder.display());
    inputs
}

/// Gives each input to a decoder.
///
/// # Panics
///
/// Unless it accepts exactly those whose names do not begin with `invalid`.
pub fn replay(target: &str, accepts: impl Fn(&[u8]) -> bool) {
    for (name, input) in inputs(target) {
        assert_eq!(accepts(&input), !name.starts_with("invalid"), "{name}");
    }
}
