//! `#[derive(Wire)]`, and the tags and versions that both macros share.

use proc_macro2::TokenStream;
use quote::{ToTokens, quote, quote_spanned};
use syn::meta::ParseNestedMeta;
use syn::parse::ParseBuffer;
use syn::{Attribute, Data, DeriveInput, Error, Ident, LitInt, LitStr, Result, Type, parse_quote};

use crate::compare;
use crate::key_search::search_fields;
use crate::skipped::{skipped_data, swap_handles};
use crate::syntax::{Root, at, snake_case, without_self};

/// The options `tag` and `version`, as far as they are given.
#[derive(Default)]
pub(crate) struct IdentityOptions {
    tag: Option<LitStr>,
    version: Option<u16>,
}

/// What identifies a type on the wire and on disk.
#[derive(PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) tag: String,
    pub(crate) version: u16,
}

impl IdentityOptions {
    /// Returns `false` for any other option.
    pub(crate) fn parse(&mut self, option: &ParseNestedMeta<'_>) -> Result<bool> {
        if option.path.is_ident("tag") {
            let tag = option.value().and_then(ParseBuffer::parse);
            set_once(
                &mut self.tag,
                tag.map_err(|_| option.error("write the tag as `tag = \"name\"`"))?,
                option,
            )?;
        } else if option.path.is_ident("version") {
            let version = option.value().and_then(|value| value.parse::<LitInt>()?.base10_parse());
            let malformed = |_| option.error("write the version as `version = 2`, at most 65535");
            set_once(&mut self.version, version.map_err(malformed)?, option)?;
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    pub(crate) fn is_given(&self) -> bool {
        self.tag.is_some() || self.version.is_some()
    }

    /// Fills in the defaults. `default_tag` was derived from `name`.
    pub(crate) fn resolve(self, name: &Ident, default_tag: String) -> Result<Identity> {
        let (tag, span) = self.tag.map_or((default_tag, name.span()), |tag| (tag.value(), tag.span()));
        if tag.is_empty() || tag.len() > TAG_BYTES_MAX || tag.starts_with('$') || tag.contains('@') {
            let rule =
                "a tag has 1 to 64 bytes, no `@` and no leading `$`: choose another with `tag = \"name\"`";
            return Err(Error::new(span, rule));
        }
        Ok(Identity { tag, version: self.version.unwrap_or(1) })
    }
}

/// The constants of an `impl Wire`.
impl ToTokens for Identity {
    fn to_tokens(&self, tokens: &mut TokenStream) {
        let Self { tag, version } = self;
        tokens.extend(quote! {
            const TAG: &'static str = #tag;
            const VERSION: u16 = #version;
        });
    }
}

pub(crate) fn set_once<T>(place: &mut Option<T>, value: T, option: &ParseNestedMeta<'_>) -> Result<()> {
    match place.replace(value) {
        Some(_) => Err(option.error("this option is given twice")),
        None => Ok(()),
    }
}

pub(crate) fn expand(item: &DeriveInput, root: Root) -> Result<TokenStream> {
    let (mut identity, mut reply) = (IdentityOptions::default(), None::<Type>);
    for attribute in item.attrs.iter().filter(|attribute| attribute.path().is_ident("wire")) {
        attribute.parse_nested_meta(|option| match identity.parse(&option)? {
            true => Ok(()),
            false if option.path.is_ident("reply") => set_once(&mut reply, option.value()?.parse()?, &option),
            false => Err(option.error("unknown option: `#[wire]` takes `tag`, `version` and `reply`")),
        })?;
    }
    for attributes in inner_attributes(&item.data) {
        if let Some(misplaced) = attributes.iter().find(|attribute| attribute.path().is_ident("wire")) {
            return Err(Error::new_spanned(misplaced, "`#[wire]` belongs on the type, below its `derive`"));
        }
    }
    let (name, span) = (&item.ident, at(item.ident.span()));
    let identity = identity.resolve(name, snake_case(name))?;
    let genserver = root.at(span);
    let mut generics = item.generics.clone();
    if !generics.params.is_empty() {
        generics.make_where_clause().predicates.push(parse_quote!(Self: #genserver::__private::Portable));
    }
    let (parameters, arguments, bounds) = generics.split_for_impl();
    let request = reply.map(|reply| {
        let reply = without_self(reply.into_token_stream(), &parse_quote!(#name #arguments));
        let read_back = read_back(&genserver);
        quote_spanned! {span=>
            impl #parameters #genserver::Request for #name #arguments #bounds {
                type Reply = #reply;
                #read_back
            }
        }
    });
    let skipped = skipped_data(item);
    let swap_handles = swap_handles(item);
    let differs_from = compare::of_item(item, &genserver);
    let search_fields = search_fields(&item.data, &genserver);
    Ok(quote_spanned! {span=>
        impl #parameters #genserver::Wire for #name #arguments #bounds {
            #identity
            const SKIPPED_DATA: #genserver::__private::SkippedData = #genserver::__private::SkippedData::#skipped;
            #search_fields
            #differs_from
            #swap_handles
        }
        #request
    })
}

/// The method of `Request`, for a reply that may or may not be `Deserialize`.
pub(crate) fn read_back(genserver: &impl ToTokens) -> TokenStream {
    quote! {
        fn read_back() -> ::core::option::Option<#genserver::ReadBack<Self::Reply>> {
            use #genserver::__private::{Compare as _, Unread as _};
            #genserver::__private::comparing::<Self::Reply>(
                #genserver::__private::ReplyOf::<Self::Reply>::read_back(),
                |__one, __other| (&&#genserver::__private::Pair(__one, __other)).__differ(),
            )
        }
    }
}

/// The attributes of each variant and field.
fn inner_attributes(data: &Data) -> Vec<&[Attribute]> {
    match data {
        Data::Struct(data) => data.fields.iter().map(|field| &field.attrs[..]).collect(),
        Data::Enum(data) => {
            let fields = data.variants.iter().flat_map(|variant| &variant.fields);
            let variants = data.variants.iter().map(|variant| &variant.attrs[..]);
            variants.chain(fields.map(|field| &field.attrs[..])).collect()
        }
        Data::Union(_) => Vec::new(),
    }
}

/// The limit that `genserver` checks when a server starts.
const TAG_BYTES_MAX: usize = 64;
