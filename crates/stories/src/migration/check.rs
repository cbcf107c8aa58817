//! What the callers have requested, and the accounts that must result from it.

use std::collections::BTreeMap;

/// An account as the last build reads it. A row that has lost its field is 0, which no request writes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Account {
    pub mills: u64,
    /// The id of its last patch, or 0.
    pub note: u64,
    /// In cents.
    pub pots: BTreeMap<u64, u64>,
    /// The ids of its writes, in the order of their turns.
    pub history: Vec<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Adds cents to the balance and to a pot. A write of 0 cents removes the pot.
    Write { pot: u64, cents: u64 },
    /// Sets the note to the request's id. The patches of a key do not overlap.
    Patch,
    /// Nothing writes to the key afterwards.
    Delete,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Acknowledged,
    Rejected,
    Unknown,
}

#[derive(Debug, Default)]
pub struct Ledger {
    requests: BTreeMap<u64, Request>,
}

#[derive(Debug)]
struct Request {
    /// A transaction has several.
    keys: Vec<String>,
    action: Action,
    outcome: Outcome,
}

impl Ledger {
    /// Returns the request's id. Its outcome is unknown until it [ends](Self::end).
    pub fn begin(&mut self, keys: &[&str], action: Action) -> u64 {
        let id = self.requests.len() as u64 + 1;
        let keys = keys.iter().map(|key| (*key).to_owned()).collect();
        self.requests.insert(id, Request { keys, action, outcome: Outcome::Unknown });
        id
    }

    pub fn end(&mut self, id: u64, outcome: Outcome) {
        self.requests.get_mut(&id).expect("it has begun").outcome = outcome;
    }

    pub(super) fn may_be_deleted(&self, key: &str) -> bool {
        self.requests.values().any(|request| request.action == Action::Delete && request.has(key))
    }

    /// Each acknowledged request has had its effect, no rejected one has, and each balance was converted once.
    pub fn check(&self, accounts: &BTreeMap<String, Account>) -> Result<(), String> {
        for (key, account) in accounts {
            self.check_account(key, account).map_err(|error| format!("`{key}` {error}: {account:?}"))?;
        }
        for (id, request) in &self.requests {
            self.check_request(*id, request, accounts)
                .map_err(|error| format!("{id} {error}: {request:?}"))?;
        }
        Ok(())
    }

    /// Replays its history.
    fn check_account(&self, key: &str, account: &Account) -> Result<(), String> {
        let (mut balance, mut pots) = (0, BTreeMap::new());
        for id in &account.history {
            let request = self.requests.get(id).filter(|request| request.has(key));
            let Some(Action::Write { pot, cents }) = request.map(|request| request.action) else {
                return Err(format!("has the entry {id}, which nobody has written"));
            };
            balance += cents;
            if cents == 0 {
                pots.remove(&pot);
            } else {
                *pots.entry(pot).or_default() += cents;
            }
        }
        if account.mills != 10 * balance {
            return Err(format!("has not been converted once, or has lost a write: {balance} cents are due"));
        }
        if account.pots != pots {
            return Err(format!("should have the pots {pots:?}"));
        }
        if !self.possible_notes(key).contains(&account.note) {
            return Err("does not have the note of its last patch".to_owned());
        }
        Ok(())
    }

    /// A patch without an answer may take effect at any later time.
    fn possible_notes(&self, key: &str) -> Vec<u64> {
        let (mut acknowledged, mut notes) = (0, Vec::new());
        for (id, request) in self.requests.iter().filter(|(_, request)| request.has(key)) {
            match (request.action, request.outcome) {
                (Action::Patch, Outcome::Acknowledged) => acknowledged = *id,
                (Action::Patch, Outcome::Unknown) => notes.push(*id),
                _ => {}
            }
        }
        notes.push(acknowledged);
        notes
    }

    fn check_request(
        &self,
        id: u64,
        request: &Request,
        accounts: &BTreeMap<String, Account>,
    ) -> Result<(), &'static str> {
        let effects_on = |key: &String| match (request.action, accounts.get(key)) {
            (Action::Delete, account) => Some(usize::from(account.is_none())),
            (Action::Patch, _) => None,
            (Action::Write { .. }, None) => (!self.may_be_deleted(key)).then_some(0),
            (Action::Write { .. }, Some(account)) => {
                Some(account.history.iter().filter(|entry| **entry == id).count())
            }
        };
        let effects: Vec<usize> = request.keys.iter().filter_map(effects_on).collect();
        match request.outcome {
            _ if effects.iter().any(|count| *count > 1) => Err("has taken effect twice"),
            Outcome::Acknowledged if effects.contains(&0) => Err("is lost"),
            Outcome::Rejected if effects.contains(&1) => Err("has taken effect"),
            _ if effects.contains(&0) && effects.contains(&1) => Err("has changed only one of its keys"),
            _ => Ok(()),
        }
    }
}

impl Request {
    fn has(&self, key: &str) -> bool {
        self.keys.iter().any(|own| own == key)
    }
}
