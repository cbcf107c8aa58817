//! An operator who gives one run random commands, and judges it whenever it comes to rest. `tenant` has the bulk commands.

mod answers;
mod tenant;

use sim::Random;
use workflow::{Error, Resume, Resumed, Run, Sort, Status, Summary};

use self::answers::{Answers, is_question, numbered, use_of};
pub(super) use self::tenant::Tenant;
use super::case::{Case, Launch, now_ms};
use super::execution::Order;
use super::ledger::{Event, Plan, Results};
use super::oracle;
use super::program::{Leaf, id_in, last_part};
use super::{Class, Operating};

struct Operator {
    case: Case,
    class: Class,
    random: Random,
    /// How many more commands it may give.
    commands: u32,
    /// A rewind leaves effects that no saga knows of, so any later resume may ask.
    has_rewound: bool,
    state: State,
}

#[derive(PartialEq)]
enum State {
    Unstarted,
    Watching,
    /// The run was judged in this status, and is left to a bulk command.
    Resting(Status),
    /// With the report.
    Faulty(String),
}

impl Operator {
    fn new(case: Case, class: Class, random: Random) -> Self {
        Self { case, class, random, commands: COMMANDS, has_rewound: false, state: State::Unstarted }
    }

    /// One second's work. The run must have come to rest by the last one.
    async fn tick(&mut self, is_last: bool) {
        let outcome = match self.state {
            State::Unstarted => {
                self.state = State::Watching;
                self.case.start().await
            }
            State::Watching if self.class.operating == Operating::Never => self.observe(is_last).await,
            State::Watching => self.operate(is_last).await,
            State::Resting(_) | State::Faulty(_) => Ok(()),
        };
        self.conclude(outcome).await;
    }

    async fn conclude(&mut self, outcome: sim::Result) {
        if let Err(fault) = outcome {
            self.state = State::Faulty(self.case.report(fault.to_string()).await);
            // It may hold a permit.
            let _it_may_have_ended = self.case.run().terminate().await;
        }
    }

    async fn observe(&mut self, is_last: bool) -> sim::Result {
        self.case.attend().await;
        // Until then a deploy may end a pause.
        if self.case.life.age < 12 {
            return Ok(());
        }
        let summary = self.case.run().describe().await?;
        if is_last || summary.status.has_ended() || summary.status == Status::Paused {
            self.case.ledger(oracle::compensation_is_last)?;
            self.judge(&summary).await?;
            self.state = State::Resting(summary.status);
        }
        Ok(())
    }

    async fn operate(&mut self, is_last: bool) -> sim::Result {
        let summary = self.case.run().describe().await?;
        if summary.status.has_ended() || is_last {
            self.judge(&summary).await?;
            return self.repair(summary.status).await;
        }
        if let Some((run, summary)) = self.paused(summary).await? {
            self.judge(&summary).await?;
            return self.unblock(&run, &summary).await;
        }
        self.case.attend().await;
        self.disturb().await
    }

    async fn judge(&self, summary: &Summary) -> sim::Result {
        self.case.count(summary.status.name());
        let reason = summary.reason.as_deref().unwrap_or_default();
        let asks = (is_question(reason) || reason.contains(KEPT_FAILURE))
            && (self.class.operating == Operating::WithQuestions || self.has_rewound);
        let has_changed_branch = reason.contains("has left out") && self.case.program.has_branches();
        self.case
            .judge(summary, self.class.may_pause || asks || has_changed_branch || self.is_switched())
            .await
    }

    /// The run if it is paused, or else a child that is.
    async fn paused(&self, summary: Summary) -> sim::Result<Option<(Run<Order, Results>, Summary)>> {
        if summary.status == Status::Paused {
            return Ok(Some((self.case.run(), summary)));
        }
        let has_child = summary.pending.values().any(|pending| pending.child.is_some());
        if !has_child || !self.case.life.age.is_multiple_of(4) {
            return Ok(None);
        }
        let paused = self.case.show().await?.into_iter().find(|shown| shown.summary.status == Status::Paused);
        Ok(paused.map(|shown| (shown.run, shown.summary)))
    }

    /// Takes one of the remaining commands.
    fn spend(&mut self) -> bool {
        let has_one = self.commands > 0;
        self.commands = self.commands.saturating_sub(1);
        has_one
    }

    /// For a run that goes on.
    async fn disturb(&mut self) -> sim::Result {
        if !(self.random.one_in(6) && self.spend()) {
            return Ok(());
        }
        match self.random.below(10) {
            0..4 => self.cancel().await,
            4..7 => self.terminate().await,
            7 => return self.delete().await,
            _ if self.case.launch == Launch::Scheduled => return self.run_schedule().await,
            _ => self.log("retry", self.case.run().retry().await),
        }
        Ok(())
    }

    /// For a run that has ended.
    async fn repair(&mut self, status: Status) -> sim::Result {
        self.state = State::Resting(status);
        if !self.spend() {
            return Ok(());
        }
        match (status, self.random.below(12)) {
            (_, 0) => self.delete().await,
            (_, 1..3) => self.rewind(status).await,
            (Status::Completed, _) | (_, 3) => Ok(()),
            _ => {
                self.switch();
                self.resume(&self.case.run(), status, Answers::default()).await
            }
        }
    }

    /// For a run or a child that is paused.
    async fn unblock(&mut self, run: &Run<Order, Results>, summary: &Summary) -> sim::Result {
        let reason = summary.reason.as_deref().unwrap_or_default();
        let choice = self.random.below(8);
        if !self.spend() || choice < 2 {
            self.terminate().await;
        } else if choice == 2 {
            self.cancel().await;
        } else if is_question(reason) {
            let mut answers = Answers::default();
            answers.add(&self.case, reason).await?;
            self.resume(run, Status::Paused, answers).await?;
        } else if reason.contains(KEPT_FAILURE) {
            self.log("accept", run.accept().await);
        } else if reason.contains("an undo action has failed") {
            answers::undo_by_hand(&self.case, run).await?;

            self.log("accept", run.accept().await);
        } else {
            self.log("resume", run.resume().await.map(|resumed| resumed.is_changed));
        }
        Ok(())
    }

    fn log(&self, command: &str, result: Result<bool, Error>) {
        self.case.count(command);
        self.case.note(format_args!(
            "{command}: {}",
            result.map_or_else(|error| error.to_string(), |done| done.to_string())
        ));
    }

    async fn cancel(&self) {
        self.case.record(Event::Cancelled);
        self.log("cancel", self.case.run().cancel().await);
    }

    async fn terminate(&self) {
        self.log("terminate", self.case.run().terminate().await);
    }

    async fn delete(&mut self) -> sim::Result {
        self.case.ledger(oracle::history)?;
        self.log("delete", self.case.run().delete().await);
        self.begin_next_life();
        Ok(())
    }

    fn begin_next_life(&mut self) {
        self.case.customer.life += 1;
        self.has_rewound = false;
        self.state = State::Unstarted;
    }

    async fn run_schedule(&self) -> sim::Result {
        let has_started = self.case.kind().key(&self.case.key).run_now().await?;
        self.log("run-now", Ok(has_started));
        if has_started && !self.case.run().describe().await?.status.has_ended() {
            self.case.record(Event::Complaint("the runs of a schedule overlap"));
        }
        Ok(())
    }

    fn is_switched(&self) -> bool {
        self.case.provider.with(self.case.customer, |account| account.is_switched)
    }

    /// Changes the setting on which a program branches. The guide promises nothing for a step that has run without being recorded.
    fn switch(&mut self) {
        let labels = self.case.uses_of(Leaf::Switched);
        let are_recorded = self.case.ledger(|ledger| {
            let results = Vec::from_iter(ledger.beliefs.get("").iter().flat_map(|belief| &belief.results));
            labels
                .iter()
                .all(|(_, label)| !ledger.stands(label) || results.iter().any(|(result, _)| result == label))
        });
        if !labels.is_empty() && are_recorded && self.random.one_in(2) {
            self.case.note("switch the setting");
            self.case.provider.with(self.case.customer, |account| account.is_switched = true);
        }
    }

    async fn rewind(&mut self, status: Status) -> sim::Result {
        let shown = self.case.show().await?;
        let forward =
            shown[0].entries().filter(|entry| entry.sort != Sort::Signal && !entry.name.contains("undo"));
        let targets =
            Vec::from_iter(forward.filter_map(|entry| Some((entry, use_of(&self.case.program, entry)?))));
        let Some((entry, (node, path))) = self.random.pick(&targets) else { return Ok(()) };
        let answers = Answers::rewind(&numbered(entry), node.label(path, ""));
        self.resume(&self.case.run(), status, answers).await
    }

    /// Answers the questions of dry runs, and resumes the run when one has passed.
    async fn resume(
        &mut self,
        run: &Run<Order, Results>,
        status: Status,
        mut answers: Answers,
    ) -> sim::Result {
        let listed = loop {
            let outcome = self.dry_run(run, &answers.choices).await?;
            let question = outcome.as_ref().map_or_else(Some, |listed| listed.details.questions.first());
            if let Some(question) = question
                && answers.add(&self.case, question).await?
            {
                if self.class.operating == Operating::WithoutQuestions
                    && answers.target.is_none()
                    && !self.has_rewound
                    && !(question.contains("may have used the result") && self.case.program.has_inner_saga())
                {
                    return Err(format!("a saga of pairs has a question: {question}").into());
                }
                if answers.gives_up {
                    self.case.count("abandoned resume");
                    return Ok(());
                }
                continue;
            }
            match outcome {
                Ok(listed) => break listed,
                Err(reason) if is_question(&reason) => {
                    return Err(format!("an answer is not taken: {reason}").into());
                }
                Err(_) => {
                    self.case.count("refusal");
                    return Ok(());
                }
            }
        };
        self.expect(status, &answers, &listed);
        let mut resumed = run.resume_with(answers.choices).await;
        // A terminated run keeps its deadlines, and one may pass between the two calls.
        if let (Ok(resumed), Status::Terminated) = (&mut resumed, status) {
            resumed.details.passed_deadlines.retain(|name| listed.details.passed_deadlines.contains(name));
        }
        if resumed != Ok(listed) {
            self.case.note(format_args!("{resumed:?}"));
            self.case.record(Event::Complaint("a resume differs from its dry run"));
        }
        Ok(())
    }

    /// The inner error is a question or a refusal.
    async fn dry_run(
        &self,
        run: &Run<Order, Results>,
        choices: &Resume,
    ) -> sim::Result<Result<Resumed, String>> {
        let outcome = match run.resume_with(choices.clone().dry_run()).await {
            Err(Error::Invalid { reason }) => Err(reason),
            listed => Ok(listed?),
        };
        self.case.note(format_args!("dry run of {choices:?}: {outcome:?}"));
        Ok(outcome)
    }

    /// Tells the ledger what is about to happen.
    fn expect(&mut self, from: Status, answers: &Answers, listed: &Resumed) {
        let program = &self.case.program;
        let mut ordered = answers.repeated.clone();
        if let Some(target) = &answers.target {
            let before = program.root.labels_before("", target).unwrap();
            let is_cut_short = listed.count > listed.repeated.len() as u64;
            for (node, path) in program.root.uses("") {
                if is_cut_short || listed.repeated.iter().any(|name| id_in(name) == Some(node.id)) {
                    ordered.extend(
                        node.labels_of_operations(&path).into_iter().filter(|label| !before.contains(label)),
                    );
                }
            }
        }
        if !ordered.is_empty() {
            self.case.record(Event::WrittenOff(ordered));
        }
        let unscoped = |names: &[String]| names.iter().map(|name| last_part(name).to_owned()).collect();
        let plan = Plan { from, repeated: unscoped(&listed.repeated), renewed: unscoped(&listed.renewed) };
        self.case.record(Event::Resumed(plan));
        self.case.count(if answers.target.is_some() { "rewind" } else { "resume" });
        self.has_rewound |= answers.target.is_some();
        for name in &listed.details.awaited_signals {
            self.case.send_again(name);
        }
        if !matches!(from, Status::Terminated | Status::Paused) && !answers.misses_deadline {
            self.case.life.tried_ms = now_ms();
        }
        self.state = State::Watching;
    }
}

/// The one question whose answer is an acceptance.
const KEPT_FAILURE: &str = "accept its earlier failure";
/// Enough for an interruption, and for a resume after each of two outages.
const COMMANDS: u32 = 5;
