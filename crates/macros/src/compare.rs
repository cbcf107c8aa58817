//! The method of `Wire` that compares a value with the one that was read back. Only the macros know whether a field has `PartialEq`.

use proc_macro2::TokenStream;
use quote::{ToTokens, quote};
use syn::{Data, DeriveInput};

use crate::skipped::{has_option, is_packed, is_plain};

/// An enum is compared as a whole. So is a packed struct, whose fields cannot be borrowed.
pub(crate) fn of_item(item: &DeriveInput, genserver: &impl ToTokens) -> Option<TokenStream> {
    match &item.data {
        Data::Struct(data) if !is_packed(item) => {
            let fields = data.fields.members().zip(&data.fields);
            let read = fields.filter(|(_, field)| !has_option(&field.attrs, &SKIPS));
            of_fields(read.map(|(member, field)| (member, &field.ty)), genserver)
        }
        _ => Some(method(&[quote!(self, __other)], genserver)),
    }
}

/// Takes the name and the type of each field. The method is left out if none can hold an enum.
pub(crate) fn of_fields(
    fields: impl Iterator<Item = (impl ToTokens, impl ToTokens)>,
    genserver: &impl ToTokens,
) -> Option<TokenStream> {
    let names = fields.filter(|(_, of)| !is_plain(of)).map(|(name, _)| name);
    let pairs: Vec<_> = names.map(|name| quote!(&self.#name, &__other.#name)).collect();
    (!pairs.is_empty()).then(|| method(&pairs, genserver))
}

fn method(pairs: &[TokenStream], genserver: &impl ToTokens) -> TokenStream {
    quote! {
        #[inline]
        #[allow(deprecated)]
        fn __differs_from(&self, __other: &Self) -> ::core::primitive::bool {
            use #genserver::__private::Compare as _;
            #((&&#genserver::__private::Pair(#pairs)).__differ())||*
        }
    }
}

const SKIPS: [&str; 3] = ["skip", "skip_serializing", "skip_deserializing"];
