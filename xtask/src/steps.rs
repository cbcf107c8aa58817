//! Named steps, timed. All of them run, so that one failure hides no other, and a table stands at the end.

use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};

use crate::background::Background;
use crate::stopwatch::Stopwatch;

pub(crate) struct Step<'a> {
    name: &'static str,
    /// Called before the first step runs.
    prepare: Box<dyn FnOnce() -> Run<'a> + 'a>,
}

type Run<'a> = Box<dyn FnOnce() -> Result<Outcome> + 'a>;

/// How a step ended that did not fail.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Passed,
    /// Could not run here; says what was missing.
    Skipped(&'static str),
}

/// How much a check covers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    /// What fits the time of the full gate.
    Gate,
    /// Everything.
    Release,
}

/// Which tests run.
#[derive(Clone, Copy)]
pub(crate) enum Tier {
    Fast,
    /// It includes the fast one.
    Slow,
}

impl Tier {
    /// Sets the switch for `cargo test` or pytest.
    pub(crate) fn select(self, command: &mut Command) -> &mut Command {
        match self {
            Self::Fast => command.env_remove("SLOW_TESTS"),
            Self::Slow => command.env("SLOW_TESTS", "1"),
        }
    }
}

impl<'a> Step<'a> {
    pub(crate) fn new(name: &'static str, run: impl FnOnce() -> Result<Outcome> + 'a) -> Self {
        Self { name, prepare: Box::new(|| Box::new(run)) }
    }

    /// A command that starts before the first step. In its turn, the step waits for it and prints its output.
    pub(crate) fn in_background(name: &'static str, mut command: Command) -> Self {
        let prepare = move || -> Run<'a> {
            let started = Background::start(&mut command);
            Box::new(|| started?.finish().map(|()| Outcome::Passed))
        };
        Self { name, prepare: Box::new(prepare) }
    }
}

/// The steps with these names, in their usual order.
pub(crate) fn choose<'a>(mut steps: Vec<Step<'a>>, names: &[String]) -> Result<Vec<Step<'a>>> {
    let known: Vec<&str> = steps.iter().map(|step| step.name).collect();
    for name in names {
        ensure!(known.contains(&name.as_str()), "no step is named `{name}`; there are: {}", known.join(", "));
    }
    steps.retain(|step| names.iter().any(|name| name == step.name));
    Ok(steps)
}

/// Runs all steps in order. The error names those that failed or were skipped.
pub(crate) fn run(steps: Vec<Step<'_>>) -> Result<()> {
    run_with(steps, false)
}

pub(crate) fn run_with(steps: Vec<Step<'_>>, allows_skips: bool) -> Result<()> {
    let mut rows = Vec::new();
    let mut failures = Vec::new();
    let whole = Stopwatch::start();
    let steps: Vec<_> = steps.into_iter().map(|step| (step.name, (step.prepare)())).collect();
    for (name, run) in steps {
        println!("\n=== {name}");
        let stopwatch = Stopwatch::start();
        let outcome = run();
        let passed = stopwatch.passed();
        rows.push(match &outcome {
            Ok(Outcome::Passed) => row(name, passed, "passed"),
            Ok(Outcome::Skipped(why)) => row(name, passed, &format!("skipped: {why}")),
            Err(_) => row(name, passed, "FAILED"),
        });
        match outcome {
            Err(error) => failures.push(format!("step `{name}` failed: {error:#}")),
            Ok(Outcome::Skipped(why)) if !allows_skips => {
                failures.push(format!("step `{name}` cannot run: {why}"));
            }
            Ok(_) => {}
        }
    }
    println!("\n{}\n{}", rows.join("\n"), row("in all", whole.passed(), ""));
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

fn row(name: &str, time: Duration, outcome: &str) -> String {
    let time = format!("{:.1} s", time.as_secs_f64());
    format!("{name:<12} {time:>9}  {outcome}").trim_end().to_owned()
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use anyhow::bail;

    use super::*;

    #[test]
    fn a_skipped_step_fails_the_run() {
        let error = run(vec![Step::new("api", || Ok(Outcome::Skipped("no tool")))]).unwrap_err();
        assert_eq!(error.to_string(), "step `api` cannot run: no tool");
    }

    #[test]
    fn a_command_in_the_background_runs_beside_earlier_steps_and_fails_in_its_turn() {
        let folder = tempfile::tempdir().unwrap();
        let pipe = folder.path().join("pipe");
        assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
        let mut reader = Command::new("grep");
        reader.arg("absent").arg(&pipe);
        // Opening the pipe waits for its reader.
        let writer = || Ok(std::fs::write(&pipe, "text").map(|()| Outcome::Passed)?);
        let error = run(vec![Step::new("first", writer), Step::in_background("last", reader)]).unwrap_err();
        assert!(error.to_string().starts_with("step `last` failed: `grep absent"), "{error}");
    }

    #[test]
    fn only_known_steps_can_be_chosen() {
        let steps =
            || vec![Step::new("lints", || bail!("it ran")), Step::new("tidy", || Ok(Outcome::Passed))];
        run(choose(steps(), &["tidy".into()]).unwrap()).unwrap();
        let error = choose(steps(), &["tidy".into(), "lint".into()]).err().unwrap();
        assert_eq!(error.to_string(), "no step is named `lint`; there are: lints, tidy");
    }

    #[test]
    fn all_steps_run_and_the_error_names_those_that_failed() {
        let ran = RefCell::new(Vec::new());
        let step = |name, outcome: fn() -> Result<Outcome>| {
            let ran = &ran;
            Step::new(name, move || {
                ran.borrow_mut().push(name);
                outcome()
            })
        };
        let steps = vec![
            step("one", || bail!("broken")),
            step("two", || Ok(Outcome::Skipped("not here"))),
            step("three", || bail!("too late")),
            step("four", || Ok(Outcome::Passed)),
        ];
        let error = run_with(steps, true).expect_err("two steps failed");
        assert_eq!(error.to_string(), "step `one` failed: broken\nstep `three` failed: too late");
        assert_eq!(*ran.borrow(), ["one", "two", "three", "four"]);
    }
}
