//! The procedural macros of `clusterluck`. Use them through that crate, which documents them, or through `genserver::macros` or
//! `durable::macros`. Each has a pair of its own here, because generated code can name only a crate that the program depends on.
//!
//! - `server`: splits an `impl` block into messages and hooks, and writes `GenServer` and the trait of typed methods
//! - `message`: one method as a message type, a handler and a typed method
//! - `hook`: `init`, `info`, `terminate` and `routes`
//! - `wire`: `#[derive(Wire)]`, and the tags and versions that both macros share
//! - `sort_key`: `#[derive(SortKey)]`
//! - `syntax`: helpers for types, names and spans

mod compare;
mod constructor;
mod hook;
mod key_search;
mod message;
mod server;
mod skipped;
mod sort_key;
mod syntax;
mod wire;

use proc_macro::TokenStream;
use quote::quote;

use crate::syntax::Root;

/// Defined in the crate `clusterluck-macros`.
#[proc_macro_attribute]
pub fn server(options: TokenStream, item: TokenStream) -> TokenStream {
    server::expand(&options.into(), item.into(), Root::UMBRELLA).into()
}

/// Defined in the crate `clusterluck-macros`.
#[proc_macro_derive(Wire, attributes(wire))]
pub fn wire(item: TokenStream) -> TokenStream {
    derive_wire(item, Root::UMBRELLA)
}

/// Defined in the crate `clusterluck-macros`.
#[proc_macro_attribute]
pub fn genserver_server(options: TokenStream, item: TokenStream) -> TokenStream {
    server::expand(&options.into(), item.into(), Root::GENSERVER).into()
}

/// Defined in the crate `clusterluck-macros`.
#[proc_macro_derive(GenserverWire, attributes(wire))]
pub fn genserver_wire(item: TokenStream) -> TokenStream {
    derive_wire(item, Root::GENSERVER)
}

/// Defined in the crate `clusterluck-macros`.
#[proc_macro_attribute]
pub fn durable_server(options: TokenStream, item: TokenStream) -> TokenStream {
    server::expand(&options.into(), item.into(), Root::DURABLE).into()
}

/// Defined in the crate `clusterluck-macros`.
#[proc_macro_derive(DurableWire, attributes(wire))]
pub fn durable_wire(item: TokenStream) -> TokenStream {
    derive_wire(item, Root::DURABLE)
}

/// Lets an enum, a newtype or a tuple struct be the key of a `Map` or an index. Each of its fields must be such a key.
///
/// Keys are equal and sort as `#[derive(PartialEq, PartialOrd)]` would have them. A hand-written `eq` or `cmp` is never called.
#[proc_macro_derive(SortKey)]
pub fn sort_key(item: TokenStream) -> TokenStream {
    derive_sort_key(item, &quote!(::clusterluck::durable))
}

/// Defined in the crate `clusterluck-macros`.
#[proc_macro_derive(DurableSortKey)]
pub fn durable_sort_key(item: TokenStream) -> TokenStream {
    derive_sort_key(item, &quote!(::durable))
}

fn derive_sort_key(item: TokenStream, durable: &proc_macro2::TokenStream) -> TokenStream {
    let item = syn::parse_macro_input!(item);
    sort_key::expand(&item, durable).unwrap_or_else(syn::Error::into_compile_error).into()
}

fn derive_wire(item: TokenStream, root: Root) -> TokenStream {
    let item = syn::parse_macro_input!(item);
    wire::expand(&item, root).unwrap_or_else(syn::Error::into_compile_error).into()
}
