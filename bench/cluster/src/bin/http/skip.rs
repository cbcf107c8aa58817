//! A unit test that skips time, as a whole process.

use std::path::Path;
use std::process::Command;

use clusterluck_bench_cluster::Failure;
use clusterluck_bench_cluster::load::median;
use testkit::Process;

pub fn measure() -> Result<(), Failure> {
    let program = build()?;
    let mut seconds = Vec::new();
    for _ in 0..5 {
        let mut test = Process::spawn(Command::new(&program).arg("a_review_expires"))?;
        while !test.line()?.contains("ok. 1 passed") {}
        seconds.push(test.cpu().as_secs_f64());
        test.wait()?;
    }
    println!("a unit test that skips 73 hours: {:.2} s of CPU", median(&mut seconds));
    Ok(())
}

/// Returns the path of the tests' program.
fn build() -> Result<String, Failure> {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or("cargo".into()));
    command.args("test -p video --bin video --no-run --message-format json".split(' '));
    let messages = testkit::output(command.current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")))?;
    let path = messages.rsplit_once(r#""executable":""#).and_then(|(_, rest)| rest.split_once('"'));
    Ok(path.ok_or("cargo has built no test")?.0.to_owned())
}
