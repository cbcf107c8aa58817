//! Values of a node that its servers use, and that are not part of their state.

use std::any::{Any, TypeId};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// One value of each type, such as a connection pool. Handlers get them from [`Cx::resource`](crate::Cx::resource).
///
/// Clones share the values.
///
/// ```
/// # use genserver::Resources;
/// let resources = Resources::default().with(String::from("eu-west"));
/// assert_eq!(resources.get::<String>().map(String::as_str), Some("eu-west"));
/// assert_eq!(resources.get::<u64>(), None);
/// ```
#[derive(Clone, Default)]
pub struct Resources(Option<Arc<ByType>>);

type ByType = BTreeMap<TypeId, Arc<dyn Any + Send + Sync>>;

impl Resources {
    /// Adds a value. It replaces an earlier one of the same type.
    #[must_use]
    pub fn with<T: Any + Send + Sync>(mut self, resource: T) -> Self {
        Arc::make_mut(self.0.get_or_insert_default()).insert(TypeId::of::<T>(), Arc::new(resource));
        self
    }

    /// Adds those of `defaults` whose types are missing here.
    #[must_use]
    pub fn or(mut self, defaults: &Self) -> Self {
        for (of, resource) in defaults.0.iter().flat_map(|all| all.iter()) {
            Arc::make_mut(self.0.get_or_insert_default()).entry(*of).or_insert_with(|| Arc::clone(resource));
        }
        self
    }

    /// The value of this type.
    #[must_use]
    pub fn get<T: Any>(&self) -> Option<&T> {
        self.0.as_ref()?.get(&TypeId::of::<T>())?.downcast_ref()
    }
}

impl fmt::Debug for Resources {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Resources").finish_non_exhaustive()
    }
}
