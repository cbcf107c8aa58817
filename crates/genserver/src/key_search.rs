//! Lets a higher layer ask a state for the types of its collections' rows. Generic code cannot see them, but `#[derive(Wire)]` can.

use std::any::{Any, TypeId, type_name};
use std::marker::PhantomData;

use crate::Wire;

/// A search through the types of a state for one type of collection.
#[derive(Debug)]
pub struct KeySearch {
    /// A `TypeId` would need a collection that is `'static`.
    collection: &'static str,
    /// A type may contain itself.
    visited: Vec<TypeId>,
    found: Option<Box<dyn Any>>,
}

impl KeySearch {
    /// What a collection in `S` says about its rows, if its type has this name.
    #[must_use]
    pub fn run<S: Wire>(collection: &'static str) -> Option<Box<dyn Any>> {
        let mut search = Self { collection, visited: Vec::new(), found: None };
        S::__search_fields(&mut search);
        search.found
    }
}

/// A map or a log. A search finds it by the name of its own type.
pub trait AnyRows {
    /// The result of a search that finds it.
    fn describe_rows() -> Box<dyn Any>;
}

/// The type of a field.
#[derive(Debug)]
pub struct FieldOf<T: ?Sized>(PhantomData<T>);

impl<T: ?Sized> FieldOf<T> {
    /// Its only value.
    pub const TYPE: Self = Self(PhantomData);
}

/// A call on `&&&FieldOf<T>` uses the first implementation below whose bound `T` meets.
pub trait SearchField {
    /// Continues the search in this type.
    fn __search(&self, _search: &mut KeySearch) {}
}

impl<T: AnyRows> SearchField for &&FieldOf<T> {
    fn __search(&self, search: &mut KeySearch) {
        if search.collection == type_name::<T>() {
            search.found = Some(T::describe_rows());
        }
    }
}

impl<T: Wire> SearchField for &FieldOf<T> {
    fn __search(&self, search: &mut KeySearch) {
        if !search.visited.contains(&TypeId::of::<T>()) {
            search.visited.push(TypeId::of::<T>());
            T::__search_fields(search);
        }
    }
}

impl<T: ?Sized> SearchField for FieldOf<T> {}
