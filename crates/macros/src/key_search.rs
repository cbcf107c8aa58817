//! The method of `Wire` through which a durable server finds the types of its rows, for an import.

use proc_macro2::TokenStream;
use quote::{ToTokens, quote};
use syn::{Data, GenericArgument, PathArguments, Type};

use crate::skipped::{fields, is_plain};

/// It is left out if no field can hold a collection.
pub(crate) fn search_fields(data: &Data, genserver: &impl ToTokens) -> Option<TokenStream> {
    let types: Vec<_> = fields(data)?.into_iter().flat_map(|field| contents(&field.ty)).collect();
    (!types.is_empty()).then(|| {
        quote! {
            #[inline]
            fn __search_fields(__search: &mut #genserver::__private::KeySearch) {
                use #genserver::__private::SearchField as _;
                #((&&&#genserver::__private::FieldOf::<#types>::TYPE).__search(__search);)*
            }
        }
    })
}

/// The types within tuples and standard containers that may be or hold a collection.
fn contents(outer: &Type) -> Vec<&Type> {
    match outer {
        _ if is_plain(outer) => Vec::new(),
        Type::Array(array) => contents(&array.elem),
        Type::Slice(slice) => contents(&slice.elem),
        Type::Group(group) => contents(&group.elem),
        Type::Paren(paren) => contents(&paren.elem),
        Type::Tuple(tuple) => tuple.elems.iter().flat_map(contents).collect(),
        Type::Path(_) | Type::Macro(_) => element(outer).map_or_else(|| vec![outer], contents),
        _ => Vec::new(),
    }
}

/// The element of a standard container. An argument of any other type may be a constant that looks like a type.
fn element(container: &Type) -> Option<&Type> {
    let Type::Path(container) = container else { return None };
    let last = container.path.segments.last()?;
    let position = match last.ident.to_string().as_str() {
        "Arc" | "Box" | "Option" | "Vec" | "VecDeque" => 0,
        "BTreeMap" | "HashMap" => 1,
        _ => return None,
    };
    let PathArguments::AngleBracketed(arguments) = &last.arguments else { return None };
    let GenericArgument::Type(element) = arguments.args.iter().nth(position)? else { return None };
    Some(element)
}
