//! The types of the keys that this node's program declares. A tool has no types, and needs these for the order of variants.

use values::keys::{Class, KeyModel};

use crate::collections::row_type::DeclaredCollection;
use crate::format::wire::Table;

/// Those of one kind.
pub(crate) struct DeclaredKeys {
    pub(super) indexes: Vec<(String, KeyModel)>,
    pub(super) collections: Vec<DeclaredCollection>,
}

impl DeclaredKeys {
    /// `None` if the type is unknown, or its keys have the order of their bytes.
    pub(crate) fn model(&self, table: &Table) -> Option<KeyModel> {
        let model = match table {
            Table::Index { name, .. } | Table::IndexWithStates { name, .. } => {
                self.indexes.iter().find(|(known, _)| known == name)?.1
            }
            Table::Collection { field, .. } => {
                (self.collections.iter().find(|collection| collection.is_at(field))?.of?.key_model)()
            }
            Table::States { .. } | Table::Rows { .. } => return None,
        };
        Some(model).filter(|model| model.class == Class::Traced && !model.is_as_stored())
    }
}
