//! The house rules: what reviewers would otherwise have to remember, and neither the compiler nor clippy checks.
//!
//! Each rule is one function, from the work tree to its breaches. Its tests show some.

mod crates;
mod excerpts;
mod guarantees;
mod logs;
mod markdown;
mod modules;
mod pages;
mod public_api;
mod repo;
mod tests_wait;
mod weight;
mod wire;
mod words;

use std::path::Path;

use anyhow::{Result, ensure};

pub(crate) use self::excerpts::update as excerpts;
use self::repo::{Breach, Repo};
pub(crate) use self::wire::run as wire;

/// Checks the work tree at `root`, and prints what breaks a rule.
pub(crate) fn run(root: &Path) -> Result<()> {
    let repo = Repo::load(root)?;
    let mut breaches: Vec<Breach> = RULES.iter().flat_map(|rule| rule(&repo)).collect();
    breaches.sort();
    for breach in &breaches {
        println!("{}:{}: {}", breach.path, breach.line, breach.message);
    }
    ensure!(breaches.is_empty(), "{} breaches of the house rules", breaches.len());
    println!("tidy: {} files, {} rules", repo.files.len(), RULES.len());
    Ok(())
}

const RULES: &[fn(&Repo) -> Vec<Breach>] = &[
    crates::check,
    excerpts::check,
    logs::check,
    modules::check,
    pages::check,
    guarantees::check,
    public_api::check,
    tests_wait::check,
    weight::check,
    wire::check,
    words::check,
];
