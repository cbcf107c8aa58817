//! Truthful answers to the questions of a resume. The facts come from the ledger, and `show` has the names to type.
//!
//! Only what a question offers is an answer. If the truth is not among that, the question stays or the oracle finds the harm.

use workflow::{Entry, Resume, Run, Sort};

use crate::generated::case::{Case, Shown};
use crate::generated::execution::Order;
use crate::generated::ledger::{Event, Ledger, Results, standing};
use crate::generated::program::{Leaf, Node, Program, Shape, id_in, last_part};
use crate::generated::provider::ERRANDS;

#[derive(Default)]
pub(super) struct Answers {
    pub(super) choices: Resume,
    /// The label of the node to which the run is rewound.
    pub(super) target: Option<String>,
    /// The labels of the effects that the operator has ordered to repeat.
    pub(super) repeated: Vec<String>,
    /// The resume has named a deadline that has passed, and the operator goes on regardless.
    pub(super) misses_deadline: bool,
    /// The resume would leave an effect behind, which the operator never allows.
    pub(super) gives_up: bool,
    questions: Vec<String>,
}

#[derive(Clone, Copy, PartialEq)]
enum Question {
    Handled,
    Compensation,
    ByItself,
    Signal,
    Deadline,
    Time,
    Timeout,
    LeftBehind,
    Message,
    LostPause,
    Order,
    Stale,
    Repeat,
}

impl Question {
    fn of(text: &str) -> Option<Self> {
        let known = [
            ("may have used the result of", Self::Stale),
            ("whether it has handled", Self::Handled),
            ("ran after the failure", Self::Compensation),
            ("has failed by itself", Self::ByItself),
            ("may answer", Self::Signal),
            ("miss it", Self::Deadline),
            ("may set a deadline", Self::Time),
            ("gone on from the timeout", Self::Timeout),
            ("gone on from the failure", Self::Timeout),
            ("may be left behind", Self::LeftBehind),
            ("would have no effect", Self::Message),
            ("terminated, and has not recorded", Self::LostPause),
            ("before the target of the rewind", Self::Order),
            ("with `repeat ", Self::Repeat),
        ];
        known.into_iter().find(|(words, _)| text.contains(words)).map(|(_, question)| question)
    }
}

impl Answers {
    pub(super) fn rewind(operation: &str, label: String) -> Self {
        Self { choices: Resume::new().from(operation), target: Some(label), ..Self::default() }
    }

    /// Answers only what is asked, because more would hide a guess. Returns false if that is no question, or no new one.
    pub(super) async fn add(&mut self, case: &Case, text: &str) -> sim::Result<bool> {
        let Some(question) = Question::of(text) else { return Ok(false) };
        if self.questions.iter().any(|earlier| earlier == text) {
            return Ok(false);
        }
        self.questions.push(text.to_owned());
        case.count("question");
        // The rest offers a new child in place of an answer.
        let own =
            if question == Question::Repeat { text } else { text.split("; resume this run").next().unwrap() };
        let quoted = Vec::from_iter(own.split('`').skip(1).step_by(2));
        let offered = |verb: &str| Vec::from_iter(quoted.iter().filter_map(|text| text.strip_prefix(verb)));
        let keeps = offered("keep ");
        let repeats = offered("repeat ");
        let shown = case.show().await?;
        match question {
            Question::Handled if is_handled(case, &shown, keeps[0]) => self.keep(keeps[0]),
            Question::Signal if keeps.get(1).is_some_and(|failed| is_handled(case, &shown, failed)) => {
                self.keep(keeps[1]);
            }
            Question::Signal if self.keeps_signal(case, &shown[0], keeps[0]) => self.keep(keeps[0]),
            Question::Time if !keeps[0].contains(" start#") => self.keep(keeps[0]),
            // A step that uses a result has it in its input.
            Question::Timeout | Question::Stale => self.keep(keeps[0]),
            Question::LeftBehind => self.gives_up = true,
            Question::Order if self.precedes_target(case, &shown[0], keeps[0]) => self.keep(keeps[0]),
            Question::Handled | Question::Order | Question::Signal | Question::Time => {
                self.choose(|choices| choices.repeat(repeats[0]));
            }
            Question::Compensation => {
                let list = own.split(" ran after").next().unwrap().rsplit(": ").next().unwrap();
                for name in list.split('`').skip(1).step_by(2) {
                    self.classify(case, &shown, name);
                }
                if let Some(failed) = keeps.get(1).filter(|failed| is_handled(case, &shown, failed)) {
                    self.keep(failed);
                }
                for retry in &repeats {
                    if !is_handled(case, &shown, retry.rsplit("failed:").next().unwrap()) {
                        self.choose(|choices| choices.repeat(retry));
                    }
                }
            }
            Question::ByItself => {
                self.name_all_undone(case, &shown, |_| true);
                self.choose(Resume::keep_all);
            }
            Question::Deadline => {
                let deadline = repeats.last().unwrap();
                let own_time = repeats.iter().find(|name| id_in(name) == id_in(deadline)).unwrap();
                self.misses_deadline |= own_time == deadline;
                self.choose(|choices| choices.repeat(own_time));
            }
            Question::Message => self.resend(case, &quoted, own.contains("if this starts it")).await?,
            Question::LostPause => self.choose(Resume::keep_all),
            Question::Repeat => self.repeat(case, repeats[0]),
        }
        Ok(true)
    }

    /// A question offers `keep` with one name, or with each name that it lists.
    fn keep(&mut self, name: &str) {
        let question = self.questions.last().unwrap();
        let listed = last_part(name.rsplit_once('#').map_or(name, |(name, _)| name));
        let is_listed = question
            .split(" ran after")
            .next()
            .is_some_and(|list| list != question && list.contains(&format!("`{listed}`")));
        if is_listed || question.contains(&format!("`keep {name}`")) {
            self.choose(|choices| choices.keep(name));
        }
    }

    fn precedes_target(&self, case: &Case, shown: &Shown, operation: &str) -> bool {
        let before = case.program.root.labels_before("", self.target.as_ref().unwrap()).unwrap();
        let entries = shown.entries().filter(|entry| numbered(entry) == operation);
        let mut uses = entries.filter_map(|entry| use_of(&case.program, entry));
        uses.all(|(node, path)| node.labels_of_operations(&path).iter().any(|label| before.contains(label)))
    }

    /// Says what the operations of this name have reversed.
    fn classify(&mut self, case: &Case, shown: &[Shown], name: &str) {
        if name.starts_with("undo ") {
            self.name_all_undone(case, shown, |undo| last_part(&undo.name) == name);
        } else {
            self.keep(name);
        }
    }

    fn name_all_undone(&mut self, case: &Case, runs: &[Shown], is_asked: impl Fn(&Entry) -> bool) {
        for shown in runs {
            for undo in shown
                .entries()
                .filter(|entry| is_effect(entry) && entry.name.contains("undo ") && is_asked(entry))
            {
                self.name_undone(case, shown, undo);
            }
        }
    }

    /// A confirmation is kept if its payment stays. Any other signal answers nothing, so both answers are true.
    fn keeps_signal(&self, case: &Case, shown: &Shown, name: &str) -> bool {
        let name = name.trim_start_matches("signal:");
        if !name.contains("paid") {
            return !case
                .uses_of(Leaf::Signal)
                .iter()
                .any(|(id, _)| id_in(name) == Some(*id) && id.is_multiple_of(3));
        }
        let signals = shown.entries().filter(|entry| entry.sort == Sort::Signal && entry.name == name);
        let mut receipts = signals.map(|entry| entry.result.as_ref().unwrap().to_string());
        let stands = |receipt: String| {
            case.ledger(|ledger| {
                standing(&ledger.events).iter().any(|effect| effect.receipt.to_string() == receipt)
            })
        };
        self.target.is_none() && receipts.all(stands)
    }

    /// The resume would send a start or a signal again. That is wanted, because it was undone or is rewound.
    async fn resend(&mut self, case: &Case, quoted: &[&str], needs_deletion: bool) -> sim::Result {
        if let Some(name) = quoted.iter().find_map(|text| text.strip_prefix("repeat ")) {
            self.choose(|choices| choices.repeat(name));
        } else if let Some(key) = quoted[1].strip_prefix("errands/").filter(|_| needs_deletion) {
            case.note(format_args!("delete the errand {key}"));
            case.store.get(ERRANDS).key(key).delete().await?;
        }
        Ok(())
    }

    fn repeat(&mut self, case: &Case, name: &str) {
        self.choose(|choices| choices.repeat(name));
        for (node, path) in case.program.uses_of(id_in(name).unwrap()) {
            self.repeated.extend(node.labels_of_operations(&path));
        }
    }

    fn name_undone(&mut self, case: &Case, shown: &Shown, undo: &Entry) {
        let Some((node, path)) = use_of(&case.program, undo) else { return };
        let owed = case.ledger(Ledger::owed);
        if node.labels_of_operations(&path).iter().any(|label| owed.contains(label)) {
            return self.keep(&numbered(undo));
        }
        let name = undo.name.replace("back/", "").replace("undo ", "");
        let uses = shown.entries().filter(|entry| entry.name == name && is_effect(entry));
        let uses =
            Vec::from_iter(uses.filter_map(|entry| Some((entry.nth, use_of(&case.program, entry)?.1))));
        // An operation that was dropped has no entry.
        let next = uses.iter().filter(|(_, other)| *other < path).map(|(nth, _)| nth + 1).max().unwrap_or(0);
        let nth = uses.iter().find(|(_, other)| *other == path).map_or(next, |(nth, _)| *nth);
        self.choose(|choices| choices.undoes(&numbered(undo), &format!("{name}#{}", nth + 1)));
    }

    fn choose(&mut self, choice: impl FnOnce(Resume) -> Resume) {
        self.choices = choice(std::mem::take(&mut self.choices));
    }
}

/// Makes up for the undo actions of this run that have failed.
pub(super) async fn undo_by_hand(case: &Case, run: &Run<Order, Results>) -> sim::Result {
    let owed = case.ledger(Ledger::owed);
    for (_, entry) in run.journal().take(9_999).await? {
        let has_failed = entry.name.contains("undo ") && (entry.result.is_err() || entry.is_refused());
        let Some((node, path)) = use_of(&case.program, &entry).filter(|_| has_failed) else { continue };
        let labels = node.labels_of_operations(&path);
        // A transaction ends at its first refusal.
        let is_whole = entry.sort == Sort::Transaction && labels.iter().any(|label| owed.contains(label));
        for label in labels.into_iter().filter(|label| is_whole || owed.contains(label)) {
            case.record(Event::Undone(label));
        }
    }
    Ok(())
}

pub(super) fn is_question(reason: &str) -> bool {
    Question::of(reason).is_some()
}

/// The node of an entry, with its path. In a loop only its target shows the round.
pub(super) fn use_of<'a>(program: &'a Program, entry: &Entry) -> Option<(&'a Node, String)> {
    let target = entry.target().unwrap_or_default();
    let uses = program.uses_of(id_in(&entry.name)?);
    uses.into_iter().find(|(node, path)| path.is_empty() || target.contains(&node.label(path, "")))
}

pub(super) fn numbered(entry: &Entry) -> String {
    format!("{}#{}", entry.name, entry.nth + 1)
}

fn is_effect(entry: &Entry) -> bool {
    matches!(entry.sort, Sort::Step | Sort::Transaction | Sort::Child | Sort::Send)
}

/// Whether the function has handled the failure of an operation such as `7#2`.
fn is_handled(case: &Case, shown: &[Shown], operation: &str) -> bool {
    let mut entries = shown.iter().flat_map(Shown::entries).filter(|entry| numbered(entry) == operation);
    // A `Race` and a `DroppedChild` always go on after their timeout, but not after its cancellation.
    if operation.contains("late#") {
        return entries.all(|entry| entry.result.is_ok());
    }
    // A `Transfer` waits because it has handled the failure of its step. The wait has the same label, and is never handled.
    let uses = Vec::from_iter(entries.filter_map(|entry| Some((entry.sort, use_of(&case.program, entry)?))));
    if uses
        .iter()
        .any(|(sort, (node, _))| *sort == Sort::Wait && matches!(node.shape, Shape::Leaf(Leaf::Transfer)))
    {
        return false;
    }
    let uses = uses.into_iter().map(|(_, used)| used);
    let labels = Vec::from_iter(uses.map(|(node, path)| node.label(&path, "")));
    // A sleep has no target, and a dropped operation no entry. A node handles their failures in all rounds or in none.
    let is_meant =
        |label: &String| labels.contains(label) || (labels.is_empty() && id_in(label) == id_in(operation));
    case.ledger(|ledger| ledger.beliefs.values().any(|belief| belief.handled.iter().any(is_meant)))
}
