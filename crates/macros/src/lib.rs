//! The procedural macros of `clusterluck`. Use them through that crate, which documents and tests them.
//!
//! - `server`: splits an `impl` block into messages and hooks, and writes `GenServer` and the trait of typed methods
//! - `message`: one method as a message type, a handler and a typed method
//! - `hook`: `init`, `info`, `terminate` and `routes`
//! - `wire`: `#[derive(Wire)]`, and the tags and versions that both macros share
//! - `syntax`: helpers for types, names and spans

mod hook;
mod message;
mod server;
mod syntax;
mod wire;

use proc_macro::TokenStream;

/// Defined in the crate `clusterluck-macros`.
#[proc_macro_attribute]
pub fn server(options: TokenStream, item: TokenStream) -> TokenStream {
    server::expand(&options.into(), item.into()).into()
}

/// Defined in the crate `clusterluck-macros`.
#[proc_macro_derive(Wire, attributes(wire))]
pub fn wire(item: TokenStream) -> TokenStream {
    let item = syn::parse_macro_input!(item);
    wire::expand(&item).unwrap_or_else(syn::Error::into_compile_error).into()
}
