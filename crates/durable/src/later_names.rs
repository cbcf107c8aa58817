//! Finds a field that another build has stored under a name which this one lacks. After a rollback it would be read as empty.

use std::collections::BTreeSet;

use genserver::Tagged;
use values::signature::Structure;
use values::stored::edits::{self, Change, Reading};
use values::stored::{self, Tree};

use crate::format::encoding;
use crate::format::registers::Register;
use crate::format::rows::collections::Header;
use crate::format::schema::{Accepted, Encoded};

/// The other names that the writers of a shard have for the fields of this build.
pub(crate) struct LaterNames {
    own: Structure,
    names: BTreeSet<String>,
}

impl LaterNames {
    /// `None` if there are none, which is nearly always so.
    pub(crate) fn of(own: &Encoded, known: &Accepted) -> Option<Self> {
        let writers =
            Vec::from_iter(known.writers().filter(|writer| *writer != own).filter_map(Encoded::decode));
        let own = (!writers.is_empty()).then(|| own.decode())??.current;
        let mut names = BTreeSet::new();
        for writer in writers.iter().filter(|writer| writer.current.version == own.version) {
            for edit in edits::between(&writer.current.structure, &own.structure, Reading::Plain) {
                if let Change::NoAlias { name, .. } = edit.change {
                    names.insert(name);
                }
            }
        }
        (!names.is_empty()).then_some(Self { own: own.structure, names })
    }

    /// Fails if a state, or the value of a register, has such a field.
    pub(crate) fn check_state(&self, state: &Tagged) -> Result<(), String> {
        if !self.may_be_in(&state.body) {
            return Ok(());
        }
        let tree = match state.is::<Register>() {
            true => postcard::from_bytes::<Register>(&state.body).ok().and_then(|register| register.tree()),
            false => encoding::tree_of(state),
        };
        tree.map_or(Ok(()), |tree| self.check(&self.own, &tree))
    }

    /// The same for a row of the collection with this id in a state.
    pub(crate) fn check_row(&self, state: &Tagged, id: u64, row: &[u8]) -> Result<(), String> {
        let trees = self.may_be_in(row).then(|| encoding::tree_of(state).zip(stored::decode(row).ok()));
        let Some((state, row)) = trees.flatten() else { return Ok(()) };
        let mut checked = Ok(());
        edits::visit(&self.own, &state, &mut |of, part| {
            if let Structure::Log(of) | Structure::Rows(_, of) = of
                && Header::of(part).is_some_and(|header| header.id() == id)
            {
                checked = self.check(of, &row);
            }
        });
        checked
    }

    pub(crate) fn may_be_in(&self, value: &[u8]) -> bool {
        self.names.iter().any(|name| value.windows(name.len().max(1)).any(|bytes| bytes == name.as_bytes()))
    }

    fn check(&self, of: &Structure, value: &Tree) -> Result<(), String> {
        let mut found = None;
        edits::visit(of, value, &mut |of, part| {
            let (Structure::Struct(fields), Tree::Map(entries)) = (of, part) else { return };
            let stored =
                entries.iter().filter(|(_, value)| *value != Tree::Null).map(|(name, _)| name.name());
            let mut later = stored.filter(|name| self.names.contains(name));
            found =
                found.take().or(later.find(|name| fields.iter().all(|field| !field.names.contains(name))));
        });
        found.map_or(Ok(()), |name| {
            Err(format!(
                "another build has stored one of its fields as `{name}`: deploy a build with that alias"
            ))
        })
    }
}
