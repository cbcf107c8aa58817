//! The rows of collections, outside a turn: pages, followers, and the deletion of garbage.
pub(crate) mod garbage;
pub(crate) mod pages;
