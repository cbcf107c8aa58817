//! The project of `clusterluck new`, with its own profiles and without a lock file: its lints, its tests, its README's requests and its token.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use testkit::Process;

use crate::cargo::{self, cargo};

/// `program` is the command line, which was installed from the checkout `root`.
pub(super) fn check(root: &Path, program: &Path, home: &Path) -> Result<()> {
    let project = home.join("new/shop");
    cargo::run(Command::new(program).arg("new").arg(&project))?;
    let source = fs::read_to_string(project.join("Cargo.toml"))?;
    let checkout = root.file_name().context("the checkout has a name")?.to_string_lossy();
    ensure!(source.contains(&format!("{checkout}/crates/clusterluck")), "it has another source:\n{source}");
    // As a wrapper, clippy needs no second build of the dependencies.
    for words in
        ["fmt --check", "rustc --quiet --profile test -- -D warnings", "test --quiet", "build --quiet"]
    {
        let mut command = cargo(&project);
        command.env_remove("CARGO_TARGET_DIR").env("RUSTC_WORKSPACE_WRAPPER", "clippy-driver");
        cargo::run(command.args(words.split(' ')))?;
    }
    let (node, address) = start(&mut service(&project, home, ANY_PORT))?;
    replay(&fs::read_to_string(project.join("README.md"))?, &address)?;
    stop(node)?;
    check_token(&project, home)?;
    check_lints(&project)
}

fn service(project: &Path, home: &Path, address: &str) -> Command {
    let mut command = Command::new(project.join("target/debug/shop"));
    command.current_dir(project).env("XDG_CONFIG_HOME", home.join("config")).env_remove("API_TOKEN");
    command.env("HTTP_LISTEN", address).env("CLUSTERLUCK_LISTEN", ANY_PORT);
    command
}

/// Returns the address of its routes too.
fn start(service: &mut Command) -> Result<(Process, String)> {
    let mut node = Process::spawn(service)?;
    let line = node.line()?;
    let address = line.strip_prefix("serving http://").and_then(|rest| rest.strip_suffix("/api"));
    let address = address.with_context(|| line.clone())?.to_owned();
    Ok((node, address))
}

fn stop(mut node: Process) -> Result<()> {
    node.signal(testkit::Signal::TERM)?;
    node.wait()?;
    Ok(())
}

/// It does not start on the image's address without a token, and serves only the callers that have it.
fn check_token(project: &Path, home: &Path) -> Result<()> {
    let mut empty = service(project, home, ANY_PORT);
    empty.env("API_TOKEN", "");
    for mut open in [service(project, home, "0.0.0.0:0"), empty] {
        ensure!(start(&mut open).is_err(), "it serves without a token: {open:?}");
    }
    let (node, address) = start(service(project, home, ANY_PORT).env("API_TOKEN", TOKEN))?;
    for (given, expected) in [("", "401"), (&TOKEN[1..], "401"), (TOKEN, "200")] {
        let mut curl = Command::new("curl");
        curl.env("no_proxy", "*").args(["--silent", "--output", "/dev/null", "--write-out", "%{http_code}"]);
        curl.args(["--header", &format!("Authorization: Bearer {given}")]);
        let status = testkit::output(curl.arg(format!("{address}/api/workflows/orders/17")))?;
        ensure!(status == expected, "the token `{given}` gets {status}, and not {expected}");
    }
    stop(node)
}

/// A unit test replays within one real second and reads no old value, and a journal does not show the item of a numbered step.
/// So only the lints find these.
fn check_lints(project: &Path) -> Result<()> {
    let file = project.join("src/order.rs");
    let source = fs::read_to_string(&file)?;
    for (mistake, remedy) in [
        ("fn _stamp() -> std::time::SystemTime { std::time::SystemTime::now() }", "use `wf.now`"),
        (
            "fn _pay(wages: std::collections::HashMap<u8, u8>) { for _ in wages.into_iter().enumerate() {} }",
            "use a `BTreeMap`",
        ),
        (
            r#"#[derive(Deserialize)] struct _Sale { #[serde(default = "std::time::SystemTime::now")] _at: std::time::SystemTime }"#,
            "use `wf.now`",
        ),
    ] {
        fs::write(&file, source.clone() + mistake)?;
        let mut command = cargo(project);
        command.env_remove("CARGO_TARGET_DIR").env("RUSTC_WORKSPACE_WRAPPER", "clippy-driver");
        let output = command.args(["build", "--quiet"]).output()?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(
            !output.status.success() && errors.contains(remedy),
            "the lints accept `{mistake}`:\n{errors}"
        );
    }
    Ok(())
}

/// Sends the requests of a page to `address`, and fails unless they print what it shows.
fn replay(page: &str, address: &str) -> Result<()> {
    let block = page.split_once("```console\n$ ").and_then(|(_, rest)| rest.split_once("\n```"));
    for exchange in block.context("the README has no requests")?.0.split("\n$ ") {
        let (request, shown) = exchange.split_once('\n').unwrap_or((exchange, ""));
        let mut shell = Command::new("sh");
        shell.env("no_proxy", "*").arg("-c").arg(request.replace("localhost:8000", address));
        let printed = testkit::output(&mut shell)?;
        println!("$ {request}\n{printed}");
        ensure!(printed.trim() == shown, "`{request}` has printed `{printed}`, and not `{shown}`");
    }
    Ok(())
}

const ANY_PORT: &str = "127.0.0.1:0";
const TOKEN: &str = "0123456789abcdef";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_answer_than_the_page_shows_fails() {
        let page = "```console\n$ true\n$ echo localhost:8000\nhere\n```\n";
        assert!(replay(page, "here").is_ok());
        assert!(replay(page, "there").is_err());
    }
}
