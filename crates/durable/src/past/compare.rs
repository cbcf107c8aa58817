//! What putting a key back would change.

use std::collections::BTreeMap;

use bytes::Bytes;
use genserver::Tagged;
use serde_json::value::RawValue;
use values::stored::{self, Tree, Value};

use super::{PastKey, headers, register};
use crate::error::Error;
use crate::format::encoding::{self, ordered};
use crate::format::registers::KIND_PREFIX;
use crate::format::rows::collections::Header;
use crate::format::rows::{Expiring, Page, turns};
use crate::format::wire::{Operation, Table};

/// One value of a key that has changed since the past, from [`PastKey::compare`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Difference {
    /// Where it is, such as `price.cents` or `orders[17].total`. Empty for the whole state, and `@type` for its tag and version.
    pub path: String,
    /// What is stored now, in JSON. `None` if there is nothing.
    pub now: Option<String>,
    /// What was stored then.
    pub then: Option<String>,
}

struct Differences {
    found: Vec<Difference>,
    limit: usize,
}

impl PastKey {
    /// The first values that [`put_back`](Self::put_back) would change, at most `limit`. None if the key is as it was.
    ///
    /// # Errors
    ///
    /// [`Error::Unavailable`]
    pub async fn compare(&self, limit: usize) -> Result<Vec<Difference>, Error> {
        let mut differences = Differences { found: Vec::new(), limit };
        let now = self.current_state().await?;
        // A bad deploy may have stored the same values in a version that this build cannot read.
        let type_of = |state: &Tagged| Tree::Text(format!("{}@{}", encoding::tag_of(state), state.version));
        if let Some(now) = &now {
            differences.add("@type", Some(&type_of(now)), Some(&type_of(&self.state)));
        }
        let trees = [now.as_ref().map(|now| self.tree(now)).transpose()?, Some(self.tree(&self.state)?)];
        differences.add("", trees[0].as_ref(), trees[1].as_ref());
        // Where only one of the two has a collection, the states differ.
        let (now, then) = (now.as_ref().map_or_default(headers), headers(&self.state));
        for (field, header) in then.into_iter().filter(|(field, _)| now.contains_key(field)) {
            self.compare_rows(&field, self.rows_of(Some(header)), &mut differences).await?;
        }
        Ok(differences.found)
    }

    async fn current_state(&self) -> Result<Option<Tagged>, Error> {
        let prefix = self.key.as_str().to_owned();
        let scan = Operation::Scan { prefix, from: Bytes::new(), limit: 1, with_states: true };
        let page: Page = self.node.client.ask_about(&self.key, &scan).await?;
        let stored = page.rows.first().filter(|(row, _)| *row == turns::state(self.key.as_str()));
        let stored = stored.map(|(_, value)| postcard::from_bytes::<Expiring<Tagged>>(value)).transpose();
        Ok(stored.map_err(|_| Error::UnreadableReply)?.map(|stored| stored.value))
    }

    /// The values of a state. The ids of its collections and the version of a register are none of them.
    fn tree(&self, state: &Tagged) -> Result<Tree, Error> {
        let tree = match self.key.kind().starts_with(KIND_PREFIX) {
            true => register(state)?.tree(),
            false => encoding::tree_of(state).or_else(|| {
                let json = self.node.show(&self.key, state).0.json?;
                Tree::of_json(serde_json::from_str::<&RawValue>(&json).ok()?)
            }),
        };
        let mut tree = tree.unwrap_or_else(|| Tree::Bytes(state.body.to_vec()));
        Header::renumber(&mut tree, &|_| 0);
        Ok(tree)
    }

    async fn compare_rows(
        &self,
        field: &str,
        mut then: &[(Bytes, Bytes)],
        differences: &mut Differences,
    ) -> Result<(), Error> {
        let (table, mut span) =
            (Table::Collection { key: self.key.clone(), field: field.to_owned() }, ordered::all());
        while !span.is_empty() && !differences.is_full() {
            let operation = Operation::Page { table: table.clone(), span: span.clone(), limit: u32::MAX };
            let page: Page = self.node.client.ask_about(&self.key, &operation).await?;
            let covered = then.partition_point(|(key, _)| page.next.as_ref().is_none_or(|next| key < next));
            let mut rows = BTreeMap::<&Bytes, [Option<&Bytes>; 2]>::new();
            for (side, of_side) in [&page.rows[..], &then[..covered]].into_iter().enumerate() {
                for (key, value) in of_side {
                    rows.entry(key).or_default()[side] = Some(value);
                }
            }
            for (key, values) in rows.into_iter().filter(|(_, [now, then])| now != then) {
                let key =
                    ordered::decode::<Value>(key).map_or_else(|_| "?".to_owned(), |(key, _)| key.key_text());
                let tree =
                    |value: &Bytes| stored::decode(value).unwrap_or_else(|_| Tree::Bytes(value.to_vec()));
                let [now, then] = values.map(|value| value.map(tree));
                differences.add(&format!("{field}[{key}]"), now.as_ref(), then.as_ref());
            }
            then = &then[covered..];
            span.advance(page.next);
        }
        Ok(())
    }
}

impl Differences {
    fn is_full(&self) -> bool {
        self.found.len() >= self.limit
    }

    /// The order of a map's entries is no difference, because that of a `HashMap` is random.
    fn add(&mut self, path: &str, now: Option<&Tree>, then: Option<&Tree>) {
        match (now, then) {
            _ if now == then || self.is_full() => {}
            (Some(now @ Tree::Map(_)), Some(then @ Tree::Map(_))) => self.add_children(path, [now, then]),
            (Some(now @ Tree::List(one)), Some(then @ Tree::List(other))) if one.len() == other.len() => {
                self.add_children(path, [now, then]);
            }
            _ => {
                let [now, then] = [now, then].map(|tree| tree.map(Tree::to_string));
                self.found.push(Difference { path: path.to_owned(), now, then });
            }
        }
    }

    fn add_children(&mut self, path: &str, trees: [&Tree; 2]) {
        let mut children = BTreeMap::<String, [Option<&Tree>; 2]>::new();
        for (side, tree) in trees.into_iter().enumerate() {
            for (step, child) in tree.children() {
                children.entry(step).or_default()[side] = Some(child);
            }
        }
        for (step, [now, then]) in children {
            // A collection's header has its length, which its rows show better.
            if !matches!(&*step, "$log" | "$map") || now.is_none() || then.is_none() {
                self.add(&if path.is_empty() { step } else { format!("{path}.{step}") }, now, then);
            }
        }
    }
}
