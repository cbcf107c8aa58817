//! The types of a program, which only its nodes have. An import or an export asks about them from its own thread.

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use clusterluck::control::{DescribeImport, ImportRows};
use clusterluck::durable::seams::import::{
    Action, Batch, CollectionTarget, ImportRow, Outcome, Subject, Target,
};
use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_blocking;

use super::PATIENCE;
use crate::client::Session;

/// Its methods block.
pub(super) struct Types(mpsc::Sender<Question>);

enum Question {
    Describe(DescribeImport, oneshot::Sender<Result<Option<Target>>>),
    Read(Batch, oneshot::Sender<Result<Vec<Outcome>>>),
}

/// A type that can read values.
#[derive(Clone)]
pub(super) struct Reader {
    pub(super) kind: String,
    pub(super) subject: Subject,
}

/// Runs `work` on a thread that may block, and answers its questions.
pub(super) async fn with_types<T: Send + 'static>(
    session: &Session,
    work: impl FnOnce(&Types) -> Result<T> + Send + 'static,
) -> Result<T> {
    let (sender, mut questions) = mpsc::channel(1);
    let working = spawn_blocking(move || work(&Types(sender)));
    while let Some(question) = questions.recv().await {
        // The thread waits for each answer, unless it has panicked.
        match question {
            Question::Describe(command, answer) => drop(answer.send(describe(session, &command).await)),
            Question::Read(batch, answer) => drop(answer.send(execute(session, &batch).await)),
        }
    }
    working.await?
}

/// `None` for registers that no node has declared.
pub(super) async fn describe(session: &Session, command: &DescribeImport) -> Result<Option<Target>> {
    Ok(serde_json::from_str(&session.ask_on_within(None, command, PATIENCE).await?)?)
}

/// Returns the outcome of each row.
pub(super) async fn execute(session: &Session, batch: &Batch) -> Result<Vec<Outcome>> {
    let wait_ms = session.timeout_ms().saturating_add(PATIENCE.as_secs() * 1_000);
    let command = ImportRows { batch: postcard::to_vec(batch)?, wait_ms };
    let outcomes: Vec<Outcome> =
        postcard::from_bytes(&session.ask_on_within(None, &command, PATIENCE).await?)?;
    ensure!(outcomes.len() == batch.rows.len(), "the node has not answered for every row");
    Ok(outcomes)
}

impl Types {
    pub(super) fn describe(&self, kind: &str, key: &str) -> Result<Option<Target>> {
        let command = DescribeImport { kind: kind.to_owned(), key: key.to_owned(), method: None };
        self.ask(|answer| Question::Describe(command, answer))
    }

    /// What a type writes for each value in CBOR, or why it rejects that. Stored values may have fields that it lacks.
    pub(super) fn read(
        &self,
        reader: &Reader,
        is_stored: bool,
        rows: Vec<ImportRow>,
    ) -> Result<Vec<Result<Bytes, String>>> {
        let (mut results, mut rows) = (Vec::with_capacity(rows.len()), rows.into_iter().peekable());
        while rows.peek().is_some() {
            let action = Action::Read { subject: reader.subject.clone(), is_stored };
            let mut batch = Batch { kind: reader.kind.clone(), action, is_dry_run: true, rows: Vec::new() };
            let mut bytes = 0;
            while let Some(row) = rows.next_if(|row| bytes == 0 || bytes + row.value.len() <= CHUNK_BYTES) {
                bytes += row.key.len() + row.value.len();
                batch.rows.push(row);
            }
            for outcome in self.ask(|answer| Question::Read(batch, answer))? {
                results.push(match outcome {
                    Outcome::Read(written) => Ok(written),
                    Outcome::Rejected(rejection) => Err(rejection.reason),
                    _ => bail!("the node has not read a row"),
                });
            }
        }
        Ok(results)
    }

    /// Like `read`, for one value that is not stored.
    pub(super) fn read_one(&self, reader: &Reader, key: &str, value: Bytes) -> Result<Result<Bytes, String>> {
        let row = ImportRow { key: key.to_owned(), value, ..ImportRow::default() };
        self.read(reader, false, vec![row])?.pop().context("the node has not read a row")
    }

    /// Describes a collection that this state has, although a first state lacks it. Also returns the reader of its rows.
    pub(super) fn collection(
        &self,
        (kind, key, state): (&str, &str, Bytes),
        field: &str,
    ) -> Result<Option<(CollectionTarget, Reader)>> {
        let reader = Reader { kind: kind.to_owned(), subject: Subject::Collections };
        let Ok(json) = self.read_one(&reader, key, state.clone())? else { return Ok(None) };
        let found = serde_json::from_slice::<Vec<CollectionTarget>>(&json)?
            .into_iter()
            .find(|one| one.field == field);
        let subject = Subject::Row { field: field.to_owned(), owner: Some(state) };
        Ok(found.map(|collection| (collection, Reader { subject, ..reader })))
    }

    fn ask<T>(&self, question: impl FnOnce(oneshot::Sender<Result<T>>) -> Question) -> Result<T> {
        let (answer, answered) = oneshot::channel();
        self.0.blocking_send(question(answer)).ok().context("the command has ended")?;
        answered.blocking_recv().context("the command has ended")?
    }
}

/// Whether a file must say which version of the type its rows have.
pub(super) fn has_versions(target: &Target) -> bool {
    target.version != 1 || target.written.as_ref().is_some_and(|written| !written.older.is_empty())
}

/// The kind that the store has for `register:NAME`, or for any other name.
pub(super) fn stored_name(name: &str) -> String {
    name.strip_prefix(REGISTER).map_or_else(|| name.to_owned(), |name| format!("${name}"))
}

/// Reverses [`stored_name`].
pub(super) fn shown_name(name: &str) -> String {
    name.strip_prefix('$').map_or_else(|| name.to_owned(), |name| format!("{REGISTER}{name}"))
}

pub(super) fn is_register(stored_name: &str) -> bool {
    stored_name.starts_with('$')
}

/// How the name of a table's file begins: `customers.orders`, `workflow-orders` or `register-names`.
pub(super) fn file_stem(table: &str) -> String {
    match (table.strip_prefix('$'), table.strip_prefix(clusterluck::workflow::KIND_PREFIX)) {
        (Some(name), _) => format!("register-{name}"),
        (_, Some(name)) => format!("workflow-{name}"),
        _ => table.replacen('/', ".", 1),
    }
}

/// Rows are converted in chunks that end at either limit. A type may write much more than it has read, and that must fit into a reply.
pub(super) const CHUNK_ROWS: usize = 1_024;
pub(super) const CHUNK_BYTES: usize = 256 << 10;
const REGISTER: &str = "register:";
