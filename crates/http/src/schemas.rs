//! The JSON schemas of the types that a constant names.

use durable::names::{Field, Index, MapKey};
use durable::{Log, Map};
use genserver::schema::{SchemaOf, any};
use schemars::{JsonSchema, SchemaGenerator};
#[cfg(feature = "workflow")]
use workflow::names::{Flow, Signal, Task, View, ViewIndex};

/// The constant `N` if its types derive [`JsonSchema`], or else [`AnyJson`] of it.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be described in OpenAPI",
    note = "write `#[derive(JsonSchema)]` on its types, or wrap the constant in `AnyJson(…)`"
)]
pub trait Described<N> {
    /// The constant, with the schemas of its first and its last type.
    #[doc(hidden)]
    fn with_schemas(self) -> (N, SchemaOf, SchemaOf);
}

/// Lists a constant whose types have no schema: `.workflow(AnyJson(UPLOADS))`. Its values are still checked against those types.
#[derive(Debug, Clone, Copy)]
pub struct AnyJson<N>(pub N);

impl<N> Described<N> for AnyJson<N> {
    fn with_schemas(self) -> (N, SchemaOf, SchemaOf) {
        (self.0, any, any)
    }
}

macro_rules! described {
    ($constant:ty, <$($parameter:ident),*>, $first:ident, $last:ident) => {
        #[diagnostic::do_not_recommend]
        impl<$($parameter: JsonSchema),*> Described<Self> for $constant {
            fn with_schemas(self) -> (Self, SchemaOf, SchemaOf) {
                (self, schema::<$first>(), schema::<$last>())
            }
        }
    };
}

described!(Field<Log<T>>, <T>, u64, T);
#[cfg(feature = "workflow")]
described!(Flow<I, O>, <I, O>, I, O);
#[cfg(feature = "workflow")]
described!(Task<I, O>, <I, O>, I, O);
#[cfg(feature = "workflow")]
described!(Signal<T>, <T>, T, T);
#[cfg(feature = "workflow")]
described!(View<T>, <T>, T, T);

#[diagnostic::do_not_recommend]
impl<K: MapKey + JsonSchema, V: JsonSchema> Described<Self> for Field<Map<K, V>> {
    fn with_schemas(self) -> (Self, SchemaOf, SchemaOf) {
        (self, schema::<K>(), schema::<V>())
    }
}

#[diagnostic::do_not_recommend]
impl<S, K: JsonSchema> Described<Self> for Index<S, K> {
    fn with_schemas(self) -> (Self, SchemaOf, SchemaOf) {
        (self, schema::<K>(), schema::<K>())
    }
}

#[cfg(feature = "workflow")]
#[diagnostic::do_not_recommend]
impl<V: JsonSchema, K> Described<Self> for ViewIndex<V, K> {
    fn with_schemas(self) -> (Self, SchemaOf, SchemaOf) {
        (self, schema::<V>(), schema::<V>())
    }
}

pub(crate) fn schema<T: JsonSchema>() -> SchemaOf {
    SchemaGenerator::subschema_for::<T>
}
