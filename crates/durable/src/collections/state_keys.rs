//! What the definition of a state says about the keys of its maps. Their methods cannot require `PartialOrd`, so they ask here.

use std::any::{Any, type_name};

use genserver::__private::{AnyKeys, KeySearch, OrderedKeys};
use genserver::Wire;
use serde::Serialize;
use serde::de::DeserializeOwned;
use values::keys::{Class, KeyModel, KeyTraits, KeyType, Order};

use super::Map;
use super::row_type::RowType;

/// The keys of the maps that `#[derive(Wire)]` sees in one type of state.
#[derive(Clone, Copy)]
pub(crate) struct StateKeys(fn(&'static str) -> Option<Box<dyn Any>>);

impl StateKeys {
    pub(crate) const fn of<S: Wire>() -> Self {
        Self(KeySearch::run::<S>)
    }

    pub(crate) fn find<K>(self) -> Option<KeyTraits> {
        let found = (self.0)(type_name::<K>())?;
        found.downcast().ok().map(|traits| *traits)
    }

    /// Of the collection whose type has this name.
    pub(crate) fn row_type(self, collection: &'static str) -> Option<RowType> {
        (self.0)(collection)?.downcast().ok().map(|of| *of)
    }

    /// Polls a turn of this state. A map that the turn creates has no server yet, so it could not ask one.
    pub(crate) fn scope<R>(self, poll: impl FnOnce() -> R) -> R {
        RUNNING.sync_scope(self, poll)
    }
}

/// The order of `K`, as far as the state of the running turn shows it.
pub(super) fn order_in_turn<K: DeserializeOwned>() -> Order {
    if KeyModel::of::<K>(Order::Unknown).class < Class::Traced {
        return Order::AsWritten;
    }
    let found = RUNNING.try_with(|keys| keys.find::<K>()).ok().flatten();
    found.map_or(Order::Unknown, |traits| traits.order)
}

#[doc(hidden)]
impl<K: Serialize + DeserializeOwned, V> AnyKeys for Map<K, V> {
    type Key = K;

    fn describe() -> Box<dyn Any> {
        Box::new(KeyTraits { order: Order::AsWritten, key_type: KeyType::exactly::<K>() })
    }
}

#[doc(hidden)]
impl<K: Serialize + DeserializeOwned + PartialOrd, V> OrderedKeys for Map<K, V> {
    fn describe_with_order() -> Box<dyn Any> {
        Box::new(KeyTraits { order: Order::of::<K>(), key_type: KeyType::exactly::<K>() })
    }
}

tokio::task_local! {
    static RUNNING: StateKeys;
}
