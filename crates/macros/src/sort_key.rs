//! `#[derive(SortKey)]`.

use proc_macro2::TokenStream;
use quote::{ToTokens, quote, quote_spanned};
use syn::spanned::Spanned;
use syn::{Attribute, Data, DataEnum, DeriveInput, Error, Fields, Result, parse_quote};

use crate::skipped::{fields, has_option};
use crate::syntax::at;

/// `durable` is the path by which the program reaches that crate.
pub(crate) fn expand(item: &DeriveInput, durable: &TokenStream) -> Result<TokenStream> {
    check_attributes(&item.attrs)?;
    match &item.data {
        Data::Struct(data) => check_fields(&data.fields)?,
        Data::Enum(data) => {
            for variant in &data.variants {
                check_attributes(&variant.attrs)?;
                check_fields(&variant.fields)?;
            }
            check_discriminants(data)?;
        }
        Data::Union(_) => return Err(Error::new_spanned(&item.ident, "a key cannot be a union")),
    }
    let checks = fields(&item.data).into_iter().flatten().map(|field| {
        let of = &field.ty;
        quote_spanned!(at(of.span())=> <#of as #durable::names::SortKey>::__check_fields();)
    });
    let serde = quote!(#durable::genserver::__private::serde);
    let mut generics = item.generics.clone();
    for parameter in generics.type_params_mut() {
        parameter.bounds.push(parse_quote!(#durable::names::SortKey));
    }
    let is_portable = parse_quote!(Self: #serde::Serialize + #serde::de::DeserializeOwned);
    generics.make_where_clause().predicates.push(is_portable);
    let (parameters, arguments, bounds) = generics.split_for_impl();
    let name = &item.ident;
    Ok(quote! {
        #[automatically_derived]
        impl #parameters #durable::names::SortKey for #name #arguments #bounds {
            fn __check_fields() {
                #(#checks)*
            }
        }
    })
}

/// A derived `Ord` compares discriminants, and a key sorts by the order of the declaration.
fn check_discriminants(data: &DataEnum) -> Result<()> {
    let mut previous = None;
    for variant in &data.variants {
        let next = previous.map_or(0, |previous: i128| previous.saturating_add(1));
        let Some((_, expression)) = &variant.discriminant else {
            previous = Some(next);
            continue;
        };
        let value = expression.to_token_stream().to_string().replace([' ', '_'], "").parse().ok();
        if value.is_none() || value <= previous {
            let rule = "a key's variants sort in the order of their declaration, so its discriminants must be \
                        decimal numbers that ascend: reorder the variants, or wrap the key in `AsStored`";
            return Err(Error::new_spanned(expression, rule));
        }
        previous = value;
    }
    Ok(())
}

fn check_fields(fields: &Fields) -> Result<()> {
    if matches!(fields, Fields::Named(_)) && fields.len() > 1 {
        let rule = "a key cannot have several named fields, because its bytes would change with them: \
                    use a tuple struct, such as `struct Seat(u16, char);`";
        return Err(Error::new_spanned(fields, rule));
    }
    fields.iter().try_for_each(|field| check_attributes(&field.attrs))
}

fn check_attributes(attributes: &[Attribute]) -> Result<()> {
    for attribute in attributes {
        let is_given = |option: &&str| has_option(std::slice::from_ref(attribute), &[option]);
        if let Some(option) = OTHER_FORMS.into_iter().find(is_given) {
            let rule = format!(
                "with `{option}` the stored form of this key may not sort as its fields do: wrap it in `AsStored`, \
                 or write `impl SortKey` by hand if that form has the order and the equality of its values"
            );
            return Err(Error::new_spanned(attribute, rule));
        }
    }
    Ok(())
}

/// With these options serde writes something else than the variant's name and each field in turn.
const OTHER_FORMS: [&str; 9] = [
    "flatten",
    "into",
    "serialize_with",
    "skip",
    "skip_serializing",
    "skip_serializing_if",
    "tag",
    "untagged",
    "with",
];
