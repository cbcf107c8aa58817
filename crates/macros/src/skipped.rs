//! What the definition of a type says about data that serde does not write. A durable server cannot see a change of such data.

use proc_macro2::{TokenStream, TokenTree};
use quote::{ToTokens, quote};
use syn::{Attribute, Data, DeriveInput, Field, Fields, Variant};

/// A variant of `SkippedData`.
pub(crate) fn skipped_data(item: &DeriveInput) -> TokenStream {
    let Some(fields) = fields(&item.data) else { return quote!(Unknown) };
    let (skipped, written): (Vec<_>, Vec<_>) =
        fields.into_iter().partition(|field| has_option(&field.attrs, &UNWRITTEN));
    let is_data = |field: &Field| !has_type(field, &EMPTY) && !has_type(field, &HANDLES);
    let may_skip =
        |field: &Field| has_option(&field.attrs, &["with", "serialize_with"]) || !is_plain(&field.ty);
    if skipped.into_iter().any(is_data) {
        quote!(Some)
    } else if has_option(&item.attrs, &["into"]) {
        quote!(Unknown)
    } else if written.into_iter().any(may_skip) {
        quote!(NoneOfItsOwn)
    } else {
        quote!(None)
    }
}

/// The method of `Wire` that exchanges the unwritten fields with kept replies, timers or monitors. `None` if the type has none.
pub(crate) fn swap_handles(item: &DeriveInput) -> Option<TokenStream> {
    let is_converted = has_option(&item.attrs, &["into"]);
    let is_handle =
        |field: &Field| (is_converted || has_option(&field.attrs, &UNWRITTEN)) && has_type(field, &HANDLES);
    let shapes: Vec<(TokenStream, &Fields)> = match &item.data {
        Data::Struct(data) if !is_packed(item) => vec![(quote!(Self), &data.fields)],
        Data::Enum(data) => {
            data.variants.iter().map(|Variant { ident, fields, .. }| (quote!(Self::#ident), fields)).collect()
        }
        _ => Vec::new(),
    };
    let mut swaps = Vec::new();
    for (path, fields) in shapes {
        for (member, _) in fields.members().zip(fields).filter(|(_, field)| is_handle(field)) {
            swaps.push(quote! {
                if let (#path { #member: __own, .. }, #path { #member: __theirs, .. }) = (&mut *self, &mut *__other) {
                    ::core::mem::swap(__own, __theirs);
                }
            });
        }
    }
    (!swaps.is_empty()).then(|| {
        quote! {
            #[allow(deprecated, irrefutable_let_patterns)]
            fn __swap_handles(&mut self, __other: &mut Self) {
                #(#swaps)*
            }
        }
    })
}

/// The fields of such a struct cannot be borrowed.
pub(crate) fn is_packed(item: &DeriveInput) -> bool {
    item.attrs.iter().any(|attribute| mentions(attribute.to_token_stream(), &|name| name == "packed"))
}

fn has_type(field: &Field, names: &[&str]) -> bool {
    mentions(field.ty.to_token_stream(), &|name| names.contains(&name))
}

/// The fields of a struct, or of all variants. `None` for a union.
pub(crate) fn fields(data: &Data) -> Option<Vec<&Field>> {
    match data {
        Data::Struct(data) => Some(data.fields.iter().collect()),
        Data::Enum(data) => Some(data.variants.iter().flat_map(|variant| &variant.fields).collect()),
        Data::Union(_) => None,
    }
}

/// Whether it consists only of well-known types.
pub(crate) fn is_plain(of: &impl ToTokens) -> bool {
    !mentions(of.to_token_stream(), &|name| !WRITTEN_WHOLE.split(' ').any(|known| known == name))
}

pub(crate) fn has_option(attributes: &[Attribute], options: &[&str]) -> bool {
    let mut of_serde = attributes.iter().filter(|attribute| attribute.path().is_ident("serde"));
    of_serde.any(|attribute| mentions(attribute.to_token_stream(), &|name| options.contains(&name)))
}

pub(crate) fn mentions(tokens: TokenStream, is_wanted: &dyn Fn(&str) -> bool) -> bool {
    tokens.into_iter().any(|token| match token {
        TokenTree::Ident(name) => is_wanted(&name.to_string()),
        TokenTree::Group(group) => mentions(group.stream(), is_wanted),
        TokenTree::Punct(_) | TokenTree::Literal(_) => false,
    })
}

const UNWRITTEN: [&str; 2] = ["skip", "skip_serializing"];
/// A field that mentions one of these holds nothing.
const EMPTY: [&str; 2] = ["IgnoredAny", "PhantomData"];
/// A field that mentions one of these keeps track of what would end with its server.
const HANDLES: [&str; 3] = ["MonitorRef", "ReplyTo", "Timer"];
const WRITTEN_WHOLE: &str = "bool char f32 f64 i8 i16 i32 i64 i128 isize u8 u16 u32 u64 u128 usize String Option Box Vec VecDeque \
    BTreeMap BTreeSet HashMap HashSet Duration SystemTime Decimal Uuid";
