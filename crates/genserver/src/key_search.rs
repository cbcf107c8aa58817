//! Lets a higher layer ask a state what the keys of its maps implement. Generic code cannot see that, but `#[derive(Wire)]` can.

use std::any::{Any, TypeId, type_name};
use std::marker::PhantomData;

use crate::Wire;

/// A search through the types of a state for a map with one type of key, or for one type of collection.
#[derive(Debug)]
pub struct KeySearch {
    /// A `TypeId` would need a key that is `'static`.
    key: &'static str,
    /// A type may contain itself.
    visited: Vec<TypeId>,
    ordered: Option<Box<dyn Any>>,
    unordered: Option<Box<dyn Any>>,
}

impl KeySearch {
    /// What a map in `S` says about its keys, if their type has this name.
    #[must_use]
    pub fn run<S: Wire>(key: &'static str) -> Option<Box<dyn Any>> {
        let mut search = Self { key, visited: Vec::new(), ordered: None, unordered: None };
        S::__search_fields(&mut search);
        search.ordered.or(search.unordered)
    }
}

/// A map.
pub trait AnyKeys {
    /// The type of its keys.
    type Key;

    /// The result of a search that finds it.
    fn describe() -> Box<dyn Any>;
}

/// A map whose keys have `PartialOrd`.
pub trait OrderedKeys: AnyKeys {
    /// The result of a search that finds it, with the order of its keys.
    fn describe_with_order() -> Box<dyn Any>;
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

/// A call on `&&&&FieldOf<T>` uses the first implementation below whose bound `T` meets.
pub trait SearchField {
    /// Continues the search in this type.
    fn __search(&self, _search: &mut KeySearch) {}
}

impl<T: OrderedKeys> SearchField for &&&FieldOf<T> {
    fn __search(&self, search: &mut KeySearch) {
        if search.key == type_name::<T::Key>() {
            search.ordered = Some(T::describe_with_order());
        }
    }
}

impl<T: AnyKeys> SearchField for &&FieldOf<T> {
    fn __search(&self, search: &mut KeySearch) {
        if search.key == type_name::<T::Key>() {
            search.unordered = Some(T::describe());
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

/// Like [`SearchField`], for a call on `&&FieldOf<T>`.
pub trait SearchRows {
    /// Ends the search if it is for this type.
    fn __search_rows(&self, _search: &mut KeySearch) {}
}

impl<T: AnyRows> SearchRows for &FieldOf<T> {
    fn __search_rows(&self, search: &mut KeySearch) {
        if search.key == type_name::<T>() {
            search.unordered = Some(T::describe_rows());
        }
    }
}

impl<T: ?Sized> SearchRows for FieldOf<T> {}
