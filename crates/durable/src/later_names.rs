//! Finds a field that another build has stored under a name which this one lacks. After a rollback it would be read as empty.

use std::collections::BTreeSet;

use genserver::Tagged;
use values::signature::Structure;
use values::stored::{self, Tree, losses};

use crate::format::encoding;
use crate::format::registers::Register;
use crate::format::rows::Expiring;
use crate::format::rows::collections::Header;
use crate::format::schema::{Accepted, Encoded, field_at};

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
        let writers = writers.iter().filter(|writer| writer.current.version == own.version);
        let names = BTreeSet::from_iter(writers.flat_map(|writer| writer.current.names_unknown_to(&own)));
        (!names.is_empty()).then_some(Self { own: own.structure, names })
    }

    /// Fails if a state, or the value of a register, has such a field.
    pub(crate) fn check_state(&self, state: &Tagged) -> Result<(), String> {
        if !self.may_be_in(&state.body) {
            return Ok(());
        }
        tree_of(state).map_or(Ok(()), |tree| self.check(&self.own, &tree))
    }

    /// The same for a row of the collection with this id in a state.
    pub(crate) fn check_row(&self, state: &Tagged, id: u64, row: &[u8]) -> Result<(), String> {
        let typed = self.may_be_in(row).then(|| row_type(&self.own, state, id).zip(stored::decode(row).ok()));
        typed.flatten().map_or(Ok(()), |(of, row)| self.check(of, &row))
    }

    /// The same without its state, by the collection's path in this build.
    pub(crate) fn check_row_of(&self, field: &str, row: &[u8]) -> Result<(), String> {
        match field_at(&self.own, field).filter(|_| self.may_be_in(row)) {
            Some(Structure::Log(of) | Structure::Rows(_, of)) => self.check(of, &stored::decode(row)?),
            _ => Ok(()),
        }
    }

    /// For the value of an `S` row.
    pub(crate) fn check_state_row(&self, row: &[u8]) -> Result<(), String> {
        postcard::from_bytes::<Expiring<Tagged>>(row).map_or(Ok(()), |row| self.check_state(&row.value))
    }

    pub(crate) fn may_be_in(&self, value: &[u8]) -> bool {
        self.names.iter().any(|name| value.windows(name.len().max(1)).any(|bytes| bytes == name.as_bytes()))
    }

    pub(crate) fn check(&self, of: &Structure, value: &Tree) -> Result<(), String> {
        let mut unknown = losses::unknown_fields(of, value).into_iter();
        let found = unknown.find(|(name, has_value)| *has_value && self.names.contains(name));
        found.map_or(Ok(()), |(name, _)| {
            Err(format!(
                "another build has stored one of its fields as `{name}`: deploy a build with that alias"
            ))
        })
    }
}

/// A state, or the value of a register.
pub(crate) fn tree_of(state: &Tagged) -> Option<Tree> {
    match state.is::<Register>() {
        true => postcard::from_bytes::<Register>(&state.body).ok().and_then(|register| register.tree()),
        false => encoding::tree_of(state),
    }
}

/// The type of the rows of the collection with this id in a state.
pub(crate) fn row_type<'a>(of: &'a Structure, state: &Tagged, id: u64) -> Option<&'a Structure> {
    let mut found = None;
    losses::visit(of, &encoding::tree_of(state)?, &mut |of, part| {
        if let Structure::Log(of) | Structure::Rows(_, of) = of
            && Header::of(part).is_some_and(|header| header.id() == id)
        {
            found = Some(&**of);
        }
    });
    found
}
