//! What the story has observed, and what is promised about that.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

#[derive(Debug, Default)]
pub struct Observed {
    /// By their ids.
    pub transfers: BTreeMap<u64, Transfer>,
    /// Of the original store, in the end.
    pub state: State,
    pub restored: Vec<Restored>,
    /// The idempotency keys of each step of each run, in all stores.
    pub step_keys: BTreeMap<String, BTreeSet<String>>,
    /// Whether the archive could restore any point, at successive moments.
    pub had_point: Vec<bool>,
    pub put_back: Vec<PutBack>,
    pub empty_starts: Vec<EmptyStart>,
}

#[derive(Debug)]
pub struct Transfer {
    /// The books that get its id.
    pub accounts: Vec<usize>,
    /// The last transfer whose reply its caller had.
    pub after: Option<u64>,
    pub began: SystemTime,
    pub acknowledged: Option<SystemTime>,
}

#[derive(Debug, Default)]
pub struct State {
    /// The ids in each account's book, and in its mirror.
    pub books: Vec<Vec<u64>>,
    pub mirrors: Vec<Vec<u64>>,
    /// The runs that have not completed.
    pub unfinished: Vec<String>,
}

#[derive(Debug)]
pub struct Restored {
    /// Its point, if the clocks were true.
    pub time: Option<SystemTime>,
    /// Whether it is from ten seconds after the last write, with a healthy store and archive.
    pub is_final: bool,
    pub state: State,
}

/// A shelf after it was put back. It has as many rows as its round, each with that value.
#[derive(Debug)]
pub struct PutBack {
    pub past_rows: usize,
    pub round: u64,
    pub rows: Vec<u64>,
    pub differences: usize,
}

/// A node that has started with an empty folder, beside the archive of its store.
#[derive(Debug)]
pub struct EmptyStart {
    pub has_served: bool,
    pub has_store: bool,
    /// Whether it reports that it is not ready, and names the restore.
    pub names_restore: bool,
}

impl Observed {
    /// The error is the promise that is broken.
    pub fn check(&self) -> Result<(), &'static str> {
        let stored = self.check_state(&self.state)?;
        let mut acknowledged = self.transfers.iter().filter(|(_, transfer)| transfer.acknowledged.is_some());
        require(acknowledged.all(|(id, _)| stored.contains(id)), "an acknowledged transfer is stored")?;
        for restored in &self.restored {
            self.check_restored(restored)?;
        }
        require(
            self.step_keys.values().all(|keys| keys.len() == 1),
            "a restored run keeps its idempotency keys",
        )?;
        require(self.had_point.is_sorted(), "pruning keeps a point that can be restored")?;
        for PutBack { past_rows, round, rows, differences } in &self.put_back {
            let is_whole = *rows == vec![*round; *past_rows] && *round == *past_rows as u64;
            require(is_whole && *differences == 0, "a key that is put back is as it was")?;
        }
        for EmptyStart { has_served, has_store, names_restore } in &self.empty_starts {
            require(!has_served && !has_store, "an empty folder beside its archive serves no store")?;
            require(*names_restore, "an empty folder beside its archive names the restore")?;
        }
        Ok(())
    }

    fn check_restored(&self, Restored { time, is_final, state }: &Restored) -> Result<(), &'static str> {
        let ids = self.check_state(state)?;
        let mut books = self.state.books.iter().zip(&state.books);
        require(books.all(|(last, book)| last.starts_with(book)), "a restored key has a state that it had")?;
        require(
            !is_final || state.books == self.state.books,
            "the loss of all disks loses ten seconds at most",
        )?;
        for (id, Transfer { after, began, acknowledged, .. }) in &self.transfers {
            let is_there = ids.contains(id);
            require(
                !is_there || after.is_none_or(|after| ids.contains(&after)),
                "a restore keeps a caller's order",
            )?;
            let Some(time) = *time else { continue };
            let is_earlier = acknowledged.is_some_and(|acknowledged| acknowledged + ROUNDING < time);
            require(is_there || !is_earlier, "a restore has all that was acknowledged before its time")?;
            require(
                !is_there || *began <= time + ROUNDING,
                "a restore has nothing that began after its time",
            )?;
        }
        Ok(())
    }

    /// Returns its transfers.
    fn check_state(&self, state: &State) -> Result<BTreeSet<u64>, &'static str> {
        let mut entered = BTreeMap::<u64, Vec<usize>>::new();
        for (account, book) in state.books.iter().enumerate() {
            for id in book {
                entered.entry(*id).or_default().push(account);
            }
        }
        for (id, accounts) in &entered {
            let mut wanted = self.transfers.get(id).map_or_default(|transfer| transfer.accounts.clone());
            wanted.sort_unstable();
            require(*accounts == wanted, "a transaction is there once and wholly, or not at all")?;
        }
        require(state.mirrors == state.books, "each message arrives once and in order")?;
        require(state.unfinished.is_empty(), "every run goes on to its end")?;
        Ok(entered.into_keys().collect())
    }
}

fn require(holds: bool, promise: &'static str) -> Result<(), &'static str> {
    if holds { Ok(()) } else { Err(promise) }
}

pub(super) const ACCOUNTS: usize = 6;
/// Points are whole milliseconds.
const ROUNDING: Duration = Duration::from_millis(1);
