//! The kinds and registers that a program has declared.

use std::collections::BTreeMap;
use std::sync::Arc;

use values::signature::Structure;

use crate::format::registers::KIND_PREFIX;
use crate::format::schema::{Schema, Sort, StoredType};
use crate::format::value_type::ValueType;
use crate::kind::AnyKind;
use crate::verdict::Schemas;

pub(crate) type Kinds = BTreeMap<String, Arc<dyn AnyKind>>;

#[derive(Clone, Default)]
pub(crate) struct Program {
    pub(crate) kinds: Kinds,
    /// The types of their values, by the registers' name.
    pub(crate) registers: BTreeMap<String, ValueType>,
    /// Queues and tasks have none.
    pub(crate) schemas: Schemas,
}

impl Program {
    pub(crate) fn add_kind(&mut self, name: &str, kind: Arc<dyn AnyKind>) {
        self.schemas
            .by_name
            .extend(kind.options().schema.as_ref().map(|schema| (name.to_owned(), schema.encode())));
        self.kinds.insert(name.to_owned(), kind);
    }

    pub(crate) fn add_registers(&mut self, name: &str, of: ValueType) {
        let structure = (of.stored_structure)();
        let current = StoredType { tag: of.tag.to_owned(), version: of.version.into(), structure };
        let schema = Schema { sort: Sort::Registers, current, upgrades: Vec::new() };
        self.schemas.by_name.insert([KIND_PREFIX, name].concat(), schema.encode());
        self.registers.insert(name.to_owned(), of);
    }

    pub(crate) fn remove(&mut self, name: &str) {
        self.kinds.remove(name);
        self.schemas.by_name.remove(name);
        if let Some(name) = name.strip_prefix(KIND_PREFIX) {
            self.registers.remove(name);
        }
    }
}

/// That of each workflow.
pub(crate) fn workflow_schema() -> Schema {
    let current = StoredType { tag: String::new(), version: 1, structure: Structure::Any };
    Schema { sort: Sort::Workflow, current, upgrades: Vec::new() }
}
