//! A program stores the same bytes wherever the sources of its dependencies lie.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::fs;
use std::path::Path;
use std::process::Command;

use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};
use values::cbor::{Form, encode_sorted, encode_unread};

/// Only a type with room for a `String` gets marks.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Price {
    Amount(Decimal),
    Text(String),
}

#[tier::slow]
#[test]
fn a_decimal_has_its_mark_in_a_vendored_build() {
    let price = Price::Amount(Decimal::new(995, 2));
    let marked = encode_unread(&price, Form::Readable).unwrap();
    assert_ne!(marked, encode_sorted(&price, Form::Readable).unwrap());

    let this_crate = Path::new(env!("CARGO_MANIFEST_DIR"));
    let project = tempfile::tempdir().unwrap();
    let project = project.path();
    let copy =
        Command::new("cp").arg("-R").arg(sources_of_decimal(this_crate)).arg(project.join("money")).status();
    assert!(copy.unwrap().success());
    let manifest = MANIFEST.replace("THIS_CRATE", this_crate.to_str().unwrap());
    fs::write(project.join("Cargo.toml"), manifest).unwrap();
    fs::write(project.join("main.rs"), PROGRAM).unwrap();
    assert_eq!(cargo(project, &["run", "--quiet", "--target-dir=target"]), format!("{marked:?}"));
}

fn sources_of_decimal(package: &Path) -> String {
    let metadata: serde_json::Value =
        serde_json::from_str(&cargo(package, &["metadata", "--format-version=1"])).unwrap();
    let decimal =
        metadata["packages"].as_array().unwrap().iter().find(|package| package["name"] == "rust_decimal");
    decimal.unwrap()["manifest_path"].as_str().unwrap().trim_end_matches("Cargo.toml").to_owned()
}

fn cargo(folder: &Path, arguments: &[&str]) -> String {
    let output = Command::new(env!("CARGO")).current_dir(folder).args(arguments).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

const MANIFEST: &str = r#"
package = { name = "amounts", edition = "2024" }
bin = [{ name = "amounts", path = "main.rs" }]
workspace = { exclude = ["money"] }
patch.crates-io.rust_decimal = { path = "money" }
profile.dev.debug = false

[dependencies]
clusterluck-values = { path = 'THIS_CRATE' }
rust_decimal = { version = "1", default-features = false }
serde = { version = "1", features = ["derive"] }
"#;

const PROGRAM: &str = r#"
#[derive(serde::Serialize)]
#[serde(untagged)]
enum Price {
    Amount(rust_decimal::Decimal),
    Text(String),
}

fn main() {
    let price = Price::Amount(rust_decimal::Decimal::new(995, 2));
    print!("{:?}", values::cbor::encode_unread(&price, values::cbor::Form::Readable).unwrap());
}
"#;
