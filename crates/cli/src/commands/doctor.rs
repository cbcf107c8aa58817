//! `doctor`: diagnoses the cluster.

use std::fmt::Write as _;
use std::mem;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use clusterluck::control::process::Signals;

use crate::args::{Options, duration};
use crate::doctor::{CONFIRM_AFTER, Finding, Found, Rounds, Severity};
use crate::output::{self, Answer, Format, WRITE_FAILED, print_as, print_failure};
use crate::render::json::{document, each, success};
use crate::render::text::{BAD, FAINT, GOOD, NOTE, STRONG, counted, printable};
use crate::survey::Survey;

#[derive(Debug, Args)]
pub(crate) struct Doctor {
    /// Fail on a warning, too
    #[arg(long)]
    strict: bool,
    /// Repeat at this interval, such as 10s, and print the changes, until interrupted
    #[arg(long, value_name = "TIME", value_parser = duration)]
    watch: Option<Duration>,
}

impl Doctor {
    pub(crate) async fn run(self, options: &Options, format: Format) -> Result<()> {
        match self.watch {
            None => self.look(options, format).await?.print(format),
            Some(pause) => {
                let mut interrupts = Signals::interrupts()?;
                tokio::select! {
                    () = interrupts.next() => Ok(()),
                    () = output::unread() => Ok(()),
                    watched = watch(options, format, pause) => watched,
                }
            }
        }
    }

    pub(crate) fn watches(&self) -> bool {
        self.watch.is_some()
    }

    async fn look(&self, options: &Options, format: Format) -> Result<Answer> {
        let mut rounds = Rounds::begin(Survey::take(options, format).await?);
        // Many findings are transient.
        let mut is_settled = rounds.suspected().is_empty() && rounds.now().silent().is_empty();
        for _ in 1..ROUNDS_MAX {
            if is_settled {
                break;
            }
            tokio::time::sleep(CONFIRM_AFTER).await;
            rounds.next_round(rounds.now().again(options, format).await?);
            is_settled = has_fault(&rounds.findings()) || rounds.suspected().is_empty();
        }
        let findings = rounds.findings();
        let fails = has_fault(&findings) || self.strict && !findings.is_empty();
        Ok(Answer::new(Document::new(rounds.now(), &rounds), text(&rounds)).failing(fails))
    }
}

fn has_fault(findings: &[Finding]) -> bool {
    findings.iter().any(|finding| finding.severity == Severity::Fault)
}

/// Prints findings as they appear and disappear.
async fn watch(options: &Options, format: Format, pause: Duration) -> Result<()> {
    let mut rounds = Rounds::begin(Survey::take(options, format).await?);
    let mut known: Vec<Finding> = Vec::new();
    let mut is_lost = false;
    if format == Format::Text {
        output::note(&format!("watching {}; ctrl-c ends", answered_summary(rounds.now())));
    }
    loop {
        let pause = if rounds.suspected().is_empty() { pause } else { pause.min(CONFIRM_AFTER) };
        tokio::time::sleep(pause).await;
        match rounds.now().again(options, format).await {
            Ok(survey) => rounds.next_round(survey),
            Err(error) => {
                // There is nothing more to report until a member answers again.
                if !is_lost {
                    print_failure(&error, format)?;
                }
                is_lost = true;
                continue;
            }
        }
        if mem::take(&mut is_lost) {
            print_reachable_again(rounds.now(), format)?;
        }
        let mut findings = rounds.findings();
        // A watcher reports the silence itself, and then that it is over.
        findings.retain(|finding| finding.code != "was-silent");
        // A finding that has spread or changed its code is reported again, and not as resolved.
        for finding in findings.iter().filter(|finding| !known.iter().any(|known| finding.is_like(known))) {
            print(finding, true, format)?;
        }
        for finding in
            known.iter().filter(|known| !findings.iter().any(|finding| finding.is_same_problem(known)))
        {
            print(finding, false, format)?;
        }
        known = findings;
    }
}

/// Reports that a member answers again.
fn print_reachable_again(survey: &Survey, format: Format) -> Result<()> {
    let line = match format {
        Format::Json => success(AskedAgain { asked_again: survey.by.clone() }).to_string(),
        Format::Text => format!("{GOOD}✓{GOOD:#} {} answers again", printable(&survey.by)),
    };
    print_as(format, &line).context(WRITE_FAILED)
}

fn print(finding: &Finding, is_there: bool, format: Format) -> Result<()> {
    let line = match format {
        Format::Json => {
            success(Change { finding: FindingDocument::new(finding), over: !is_there }).to_string()
        }
        Format::Text if is_there => lines(finding),
        Format::Text => format!("{GOOD}✓{GOOD:#} over: {}", printable(&finding.found.says)),
    };
    print_as(format, &line).context(WRITE_FAILED)
}

fn answered_summary(survey: &Survey) -> String {
    let (all, answered) = (survey.members.len(), survey.said().count());
    format!("{answered} of {} of `{}`", counted(all as u64, "member"), printable(&survey.ring))
}

fn text(rounds: &Rounds) -> String {
    let mut text: String = rounds.findings().iter().map(lines).collect();
    let suspected = rounds.suspected();
    for Finding { code, found, .. } in &suspected {
        text += &format!("? {}  {FAINT}{code}: new, and may be transient{FAINT:#}\n", printable(&found.says));
    }
    let checks = if text.is_empty() { "check" } else { "other check" };
    let passed = counted(rounds.passed().len() as u64, checks);
    let is_complete = rounds.now().silent().is_empty() && suspected.is_empty();
    let (mark, style) = if is_complete { ('✓', GOOD) } else { ('?', NOTE) };
    format!(
        "{text}{style}{mark}{style:#} {passed} found nothing; {} answered\n",
        answered_summary(rounds.now())
    )
}

/// A finding, its advice and its evidence.
pub(crate) fn lines(finding: &Finding) -> String {
    let (mark, style) = match finding.severity {
        Severity::Fault => ('✗', BAD),
        Severity::Warning => ('!', NOTE),
    };
    let Found { says, advice, evidence, .. } = &finding.found;
    let mut text = format!(
        "{style}{mark}{style:#} {STRONG}{}{STRONG:#}  {FAINT}{}{FAINT:#}\n  → {}\n",
        printable(says),
        finding.code,
        printable(advice)
    );
    for line in evidence {
        writeln!(text, "    {FAINT}{}{FAINT:#}", printable(line)).expect("a String takes all");
    }
    text
}

document! {
    struct Document(survey: &Survey, rounds: &Rounds) {
        ring: String,
        /// The number of members queried.
        #[cfg_attr(test, schemars(range(min = 1)))]
        asked: usize = survey.members.len(),
        /// Members that did not answer.
        silent: Vec<String> = each(survey.silent(), str::to_owned),
        /// Faults first, then warnings.
        findings: Vec<FindingDocument> = each(&rounds.findings(), FindingDocument::new),
        /// The codes of the checks that found nothing.
        passed: Vec<&'static str> = rounds.passed(),
        /// Problems that only the last round has seen. They may be transient, and do not affect the exit code.
        suspected: Vec<FindingDocument> = each(&rounds.suspected(), FindingDocument::new),
    }

    struct FindingDocument(finding: &Finding) {
        /// The kind of finding; the guide lists the codes.
        #[cfg_attr(test, schemars(regex(pattern = "^[a-z-]+$")))]
        code: &'static str,
        severity: &'static str as ["fault", "warning"] = match finding.severity {
            Severity::Fault => "fault",
            Severity::Warning => "warning",
        },
        /// The affected members and gen_servers.
        about: Vec<String> = finding.found.about.clone(),
        /// A one-sentence summary.
        says: String = finding.found.says.clone(),
        /// The observations that support the finding.
        evidence: Vec<String> = finding.found.evidence.clone(),
        /// The suggested fix.
        advice: String = finding.found.advice.clone(),
        /// The kind of the durable store that it is about. That of a workflow begins with `workflow:`.
        kind: Option<String> = finding.key.clone().map(|(kind, _)| kind),
        /// The key of that kind, or one of several.
        key: Option<String> = finding.key.clone().map(|(_, key)| key),
    }

    /// A line of `--watch`: a finding has appeared, or is over.
    struct Change { #[serde(flatten)] finding: FindingDocument, over: bool }

    /// A line of `--watch`: this member answers, after none did.
    struct AskedAgain { asked_again: String }
}

/// The third confirms a problem that first appears in the second, as on a member that was silent before.
const ROUNDS_MAX: usize = 3;
