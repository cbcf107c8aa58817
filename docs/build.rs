//! Copies the pages for their documentation tests. An HTML comment that begins with `test` becomes part of the block before it, so
//! readers do not see the stubs and the simulation that run an example.

use std::path::PathBuf;
use std::{env, fs, io};

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=pages");
    let copies = PathBuf::from(env::var_os("OUT_DIR").expect("Cargo sets it")).join("pages");
    fs::create_dir_all(&copies)?;
    for entry in fs::read_dir("pages")? {
        let entry = entry?;
        if entry.path().extension().is_some_and(|extension| extension == "md") {
            fs::write(copies.join(entry.file_name()), with_tests(&fs::read_to_string(entry.path())?))?;
        }
    }
    Ok(())
}

/// Every line keeps its number.
fn with_tests(page: &str) -> String {
    let mut parts = page.split("```\n<!-- test\n");
    let mut copy = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        copy += "\n\n";
        copy += &part.replacen("\n-->", "\n```", 1);
    }
    copy
}
