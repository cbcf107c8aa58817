//! Counts the functions that the compiler generates in a user's crate. Their number decides how long an edit takes to build.
//!
//! `xtask/functions/service.rs` is compiled without optimisation: once as it is, and once with each of its additions.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::released::programs::libraries;

pub(crate) fn run(root: &Path, update: bool) -> Result<()> {
    let (libraries, folder) = (libraries(root)?, tempfile::tempdir()?);
    let count = |addition: &str| -> Result<usize> {
        let code = folder.path().join("service.ll");
        let mut rustc = Command::new("rustc");
        rustc.current_dir(root).args([SERVICE, "--edition=2024", "--emit=llvm-ir", "-Ccodegen-units=1"]);
        rustc
            .args(["-Cno-prepopulate-passes", "-Dwarnings", "--cfg", addition, "-o"])
            .arg(&code)
            .args(&libraries);
        ensure!(rustc.status().context("starting rustc")?.success(), "{SERVICE} does not compile");
        Ok(fs::read_to_string(code)?.lines().filter(|line| line.starts_with("define ")).count())
    };
    let base = count("nothing")?;
    let mut counts = format!("{base:>6}  a service with one server and one workflow\n");
    for addition in ["method", "server", "workflow"] {
        counts += &format!("{:>6}  one more {addition}\n", count(addition)?.saturating_sub(base));
    }
    print!("{counts}");
    if update {
        return Ok(fs::write(root.join(COUNTS), counts)?);
    }
    compare(&fs::read_to_string(root.join(COUNTS)).with_context(|| format!("reading {COUNTS}"))?, &counts)
}

fn compare(recorded: &str, counts: &str) -> Result<()> {
    let number = |line: &str| line.split_whitespace().next()?.parse::<usize>().ok();
    let is_near = |(old, new): (&str, &str)| {
        number(old)
            .zip(number(new))
            .is_some_and(|(old, new)| old.abs_diff(new) * 100 <= old * TOLERANCE_PERCENT)
    };
    ensure!(
        recorded.lines().count() == counts.lines().count()
            && recorded.lines().zip(counts.lines()).all(is_near),
        "a count differs by over {TOLERANCE_PERCENT} % from {COUNTS}:\n{recorded}\
         If the change is worth that, run `cargo xtask functions --update`, and say why in the commit"
    );
    Ok(())
}

const SERVICE: &str = "xtask/functions/service.rs";
const COUNTS: &str = "xtask/functions/counts.txt";
/// Another compiler has other helper functions in its standard library.
const TOLERANCE_PERCENT: usize = 5;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_count_that_has_grown_shrunk_or_gone_fails() {
        let recorded = "  1000  a service\n   100  one more method\n";
        assert!(compare(recorded, "1050 a service\n95 one more method\n").is_ok());
        for counts in ["1000 a service\n106 one more\n", "900 a service\n100 one more\n", "1000 a service\n"]
        {
            assert!(compare(recorded, counts).is_err(), "{counts}");
        }
    }
}
