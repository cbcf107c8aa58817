//! The types of the sources, and what postcard writes of them.

use std::collections::BTreeMap;

use anyhow::{Result, bail};
use quote::ToTokens as _;
use syn::punctuated::Punctuated;
use syn::{Attribute, Fields, Item, ItemImpl, Token, Type, UseTree};

use super::shape::{OPTIONAL, Part};
use crate::tidy::repo::{File, Repo};

/// The types a crate declares, by name.
pub(super) struct Types<'a> {
    by_name: BTreeMap<String, Vec<Declared<'a>>>,
    /// By file and name: the crate that the file imports the name from.
    imports: BTreeMap<(&'a str, String), String>,
}

struct Declared<'a> {
    at: Place<'a>,
    item: &'a Item,
    /// Its `Serialize` is derived, not written by hand.
    derived: bool,
}

impl Declared<'_> {
    fn is_exported_by(&self, package: &str) -> bool {
        self.at.package == package || (self.at.package, package) == ("netcore", "netkernel")
    }
}

/// Where something stands: its crate's folder, its file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Place<'a> {
    pub(super) package: &'a str,
    file: &'a str,
}

impl<'a> Place<'a> {
    /// Of the sources of a crate, not of its tests, nor of what it has for tests of others.
    pub(super) fn of(file: &'a File) -> Option<Self> {
        let package = file.crate_name().filter(|_| !file.is_under("testing"))?;
        Some(Self { package, file: &file.path })
    }
}

impl<'a> Types<'a> {
    pub(super) fn of(repo: &'a Repo) -> Self {
        let mut by_name: BTreeMap<String, Vec<Declared<'_>>> = BTreeMap::new();
        let mut imports = BTreeMap::new();
        let mut by_hand = Vec::new();
        for file in repo.sources() {
            let Some(at) = Place::of(file) else { continue };
            for item in &file.items {
                let (name, attributes) = match item {
                    Item::Struct(item) => (&item.ident, &item.attrs),
                    Item::Enum(item) => (&item.ident, &item.attrs),
                    Item::Type(item) => (&item.ident, &item.attrs),
                    Item::Use(syn::ItemUse { tree: UseTree::Path(from), .. }) => {
                        let names = imported(&from.tree).into_iter();
                        imports.extend(names.map(|name| ((at.file, name), from.ident.to_string())));
                        continue;
                    }
                    Item::Impl(item) if implements(item, "Serialize") => {
                        if let Type::Path(of) = &*item.self_ty {
                            by_hand.extend(
                                of.path.segments.last().map(|last| (at.package, last.ident.to_string())),
                            );
                        }
                        continue;
                    }
                    _ => continue,
                };
                let declared = Declared { at, item, derived: derives(attributes) };
                by_name.entry(name.to_string()).or_default().push(declared);
            }
        }
        // A namesake that cannot be serialised is not the type that is sent.
        for (name, known) in &mut by_name {
            let can_be_sent = |declared: &Declared<'_>| {
                declared.derived
                    || matches!(declared.item, Item::Type(_))
                    || by_hand.contains(&(declared.at.package, name.clone()))
            };
            if known.iter().any(can_be_sent) {
                known.retain(can_be_sent);
            }
        }
        Self { by_name, imports }
    }

    /// What is written of a field of this name and type, as fields.
    pub(super) fn expand(
        &self,
        at: Place<'_>,
        name: &str,
        of: &Type,
        within: &mut Vec<String>,
    ) -> Result<Vec<Part>> {
        let one = |kind: &str, parts| Ok(vec![Part::new(name, kind, parts)]);
        match of {
            Type::Tuple(tuple) => {
                let mut parts = Vec::new();
                for (position, element) in tuple.elems.iter().enumerate() {
                    parts.extend(self.expand(at, &joined(name, &position.to_string()), element, within)?);
                }
                Ok(parts)
            }
            Type::Array(array) => one(
                &format!("array of {}", array.len.to_token_stream()),
                self.expand(at, "", &array.elem, within)?,
            ),
            Type::Slice(slice) => one("seq", self.expand(at, "", &slice.elem, within)?),
            Type::Reference(reference) => self.expand(at, name, &reference.elem, within),
            Type::Path(path) => self.expand_path(at, name, path, within),
            other => bail!("`{}` is of no type that can be sent", other.to_token_stream()),
        }
    }

    fn expand_path(
        &self,
        at: Place<'_>,
        name: &str,
        path: &syn::TypePath,
        within: &mut Vec<String>,
    ) -> Result<Vec<Part>> {
        let one = |kind: &str, parts| Ok(vec![Part::new(name, kind, parts)]);
        let Some(last) = path.path.segments.last() else { bail!("a type without a name") };
        let last_name = last.ident.to_string();
        let arguments = type_arguments(&last.arguments);
        match (last_name.as_str(), arguments.as_slice()) {
            ("Box" | "Arc" | "Rc" | "Cow", [inner]) => {
                return self.expand(at, name, inner, within);
            }
            ("Option", [inner]) => return one("option", self.expand(at, "", inner, within)?),
            ("Vec" | "VecDeque" | "BTreeSet" | "HashSet", [inner]) => {
                return one("seq", self.expand(at, "", inner, within)?);
            }
            ("BTreeMap" | "HashMap", [key, value]) => {
                let mut parts = self.expand(at, "key", key, within)?;
                parts.extend(self.expand(at, "value", value, within)?);
                return one("map", parts);
            }
            ("Result", [value, error]) => {
                let value = Part::new("Ok", "", self.expand(at, "", value, within)?);
                let error = Part::new("Err", "", self.expand(at, "", error, within)?);
                return one("enum", vec![value, error]);
            }
            ("String" | "str", []) => return one("string", vec![]),
            _ => {}
        }
        let first = path.path.segments.first().map_or_default(|segment| segment.ident.to_string());
        let package = self.imports.get(&(at.file, first.clone())).unwrap_or(&first);
        let Some(declared) = self.find(at, package, &last_name)? else {
            return one(&path.to_token_stream().to_string().replace(' ', ""), vec![]);
        };
        self.expand_declared((at, declared), name, &last_name, &arguments, within)
    }

    fn expand_declared(
        &self,
        (used_at, declared): (Place<'_>, &Declared<'_>),
        name: &str,
        type_name: &str,
        arguments: &[&Type],
        within: &mut Vec<String>,
    ) -> Result<Vec<Part>> {
        let full = format!("{}::{type_name}", declared.at.package);
        if let Item::Type(alias) = declared.item {
            return self.expand(declared.at, name, &alias.ty, within);
        }
        if within.contains(&full) {
            return Ok(vec![Part::new(name, &format!("{full} again"), vec![])]);
        }
        if ADDRESSES.contains(&type_name) {
            return Ok(vec![Part::new(name, &full, vec![])]);
        }
        let mut expanded = Vec::new();
        for argument in arguments {
            expanded.push(self.expand(used_at, "", argument, within)?);
        }
        if !declared.derived {
            // Its bytes are what its own code writes: its own tests hold them.
            return Ok(vec![Part::new(name, &full, expanded.concat())]);
        }
        within.push(full);
        let parts = self.expand_item(declared, name, within)?;
        within.pop();
        Ok(substituted(parts, &parameters(declared.item).into_iter().zip(expanded).collect()))
    }

    fn expand_item(
        &self,
        declared: &Declared<'_>,
        name: &str,
        within: &mut Vec<String>,
    ) -> Result<Vec<Part>> {
        match declared.item {
            Item::Struct(item) => match converted(&item.attrs)? {
                Some(other) => self.expand(declared.at, name, &other, within),
                // Sent with its length, so that its reader may know fewer fields, or more.
                None if serde(&item.attrs, "remote")?.as_deref() == Some("Self") => {
                    let parts = self.expand_fields(declared.at, "", &item.fields, within)?;
                    Ok(vec![Part::new(name, "growing", parts)])
                }
                None => self.expand_fields(declared.at, name, &item.fields, within),
            },
            Item::Enum(item) => {
                if let Some(other) = converted(&item.attrs)? {
                    return self.expand(declared.at, name, &other, within);
                }
                let mut variants = Vec::new();
                for variant in &item.variants {
                    let parts = self.expand_fields(declared.at, "", &variant.fields, within)?;
                    variants.push(Part::new(&variant.ident.to_string(), "", parts));
                }
                Ok(vec![Part::new(name, "enum", variants)])
            }
            _ => bail!("`{name}` is neither a struct nor an enum"),
        }
    }

    fn expand_fields(
        &self,
        at: Place<'_>,
        name: &str,
        fields: &Fields,
        within: &mut Vec<String>,
    ) -> Result<Vec<Part>> {
        let newtype = matches!(fields, Fields::Unnamed(unnamed) if unnamed.unnamed.len() == 1);
        let mut parts = Vec::new();
        for (position, field) in fields.iter().enumerate() {
            let own = field.ident.as_ref().map_or_else(|| position.to_string(), ToString::to_string);
            let own = if newtype { name.to_owned() } else { joined(name, &own) };
            let is_optional =
                serde_arguments(&field.attrs).iter().any(|meta| meta.path().is_ident("skip_serializing_if"));
            if is_optional && STORES_NAMES.contains(&at.package) {
                parts.push(Part::new(&own, OPTIONAL, self.expand(at, "", &field.ty, within)?));
                continue;
            }
            match serde(&field.attrs, "with")? {
                _ if has(&field.attrs, "skip") => {}
                Some(module) => parts.push(Part::new(&own, &format!("by {module}"), vec![])),
                None => parts.extend(self.expand(at, &own, &field.ty, within)?),
            }
        }
        Ok(parts)
    }

    /// The type of that name. The crate that its path or its import begins with comes first. Then come the same file, the same
    /// crate, a crate that this one imports it from, and all our crates.
    fn find(&self, at: Place<'_>, first: &str, name: &str) -> Result<Option<&Declared<'a>>> {
        let Some(known) = self.by_name.get(name) else { return Ok(None) };
        let in_file = known.iter().filter(|declared| declared.at == at).collect::<Vec<_>>();
        let in_crate = known.iter().filter(|declared| declared.at.package == at.package).collect::<Vec<_>>();
        let named = known.iter().filter(|declared| declared.is_exported_by(first)).collect::<Vec<_>>();
        let folder = format!("crates/{}/", at.package);
        let is_imported = |declared: &&Declared<'_>| {
            self.imports.iter().any(|((file, imported), from)| {
                imported == name && declared.is_exported_by(from) && file.starts_with(&folder)
            })
        };
        let imported = known.iter().filter(is_imported).collect::<Vec<_>>();
        let elsewhere = known.iter().collect::<Vec<_>>();
        for candidates in [named, in_file, in_crate, imported, elsewhere] {
            match candidates[..] {
                [] => {}
                [one] => return Ok(Some(one)),
                _ => bail!("there are several types `{name}`: which one is sent cannot be told"),
            }
        }
        Ok(None)
    }
}

pub(super) fn implements(item: &ItemImpl, name: &str) -> bool {
    let of = item.trait_.as_ref().and_then(|(path, _)| path.segments.last());
    of.is_some_and(|segment| segment.ident == name)
}

fn parameters(item: &Item) -> Vec<String> {
    let generics = match item {
        Item::Struct(item) => &item.generics,
        Item::Enum(item) => &item.generics,
        _ => return Vec::new(),
    };
    generics.type_params().map(|parameter| parameter.ident.to_string()).collect()
}

/// Replaces each type parameter with the fields of its argument.
fn substituted(parts: Vec<Part>, arguments: &BTreeMap<String, Vec<Part>>) -> Vec<Part> {
    let mut replaced = Vec::new();
    for part in parts {
        let Some(fields) = arguments.get(&part.kind) else {
            replaced.push(Part { parts: substituted(part.parts, arguments), ..part });
            continue;
        };
        for field in fields {
            let name =
                if field.name.is_empty() { part.name.clone() } else { joined(&part.name, &field.name) };
            replaced.push(Part { name, ..field.clone() });
        }
    }
    replaced
}

fn imported(tree: &UseTree) -> Vec<String> {
    match tree {
        UseTree::Path(path) => imported(&path.tree),
        UseTree::Group(group) => group.items.iter().flat_map(imported).collect(),
        UseTree::Name(name) => vec![name.ident.to_string()],
        UseTree::Rename(_) | UseTree::Glob(_) => Vec::new(),
    }
}

fn joined(name: &str, field: &str) -> String {
    if name.is_empty() { field.to_owned() } else { format!("{name}.{field}") }
}

fn type_arguments(arguments: &syn::PathArguments) -> Vec<&Type> {
    let syn::PathArguments::AngleBracketed(angle) = arguments else { return Vec::new() };
    let types = angle.args.iter().filter_map(|argument| match argument {
        syn::GenericArgument::Type(of) => Some(of),
        _ => None,
    });
    types.collect()
}

fn derives(attributes: &[Attribute]) -> bool {
    let text = |attribute: &Attribute| attribute.meta.to_token_stream().to_string();
    attributes.iter().map(text).any(|text| text.contains("derive") && text.contains("Serialize"))
}

/// What a type is turned into before it is written.
fn converted(attributes: &[Attribute]) -> Result<Option<Type>> {
    for unfit in ["untagged", "tag", "content"] {
        if has(attributes, unfit) || serde(attributes, unfit)?.is_some() {
            bail!("`{unfit}` does not go with postcard");
        }
    }
    serde(attributes, "into")?.map(|into| Ok(syn::parse_str(&into)?)).transpose()
}

/// The value of an argument of `#[serde(…)]`.
fn serde(attributes: &[Attribute], name: &str) -> Result<Option<String>> {
    for meta in serde_arguments(attributes) {
        if ["flatten", "skip_serializing_if"].iter().any(|unfit| meta.path().is_ident(unfit)) {
            bail!("`{}` does not go with postcard", meta.path().to_token_stream());
        }
        if let syn::Meta::NameValue(pair) = &meta
            && pair.path.is_ident(name)
            && let syn::Expr::Lit(syn::ExprLit { lit: syn::Lit::Str(value), .. }) = &pair.value
        {
            return Ok(Some(value.value()));
        }
    }
    Ok(None)
}

fn has(attributes: &[Attribute], name: &str) -> bool {
    serde_arguments(attributes)
        .iter()
        .any(|meta| matches!(meta, syn::Meta::Path(path) if path.is_ident(name)))
}

fn serde_arguments(attributes: &[Attribute]) -> Vec<syn::Meta> {
    let own = attributes.iter().filter(|attribute| attribute.path().is_ident("serde"));
    let arguments = |attribute: &Attribute| {
        attribute.parse_args_with(Punctuated::<syn::Meta, Token![,]>::parse_terminated).unwrap_or_default()
    };
    own.flat_map(arguments).collect()
}

/// Their type parameter names a server, of which nothing is sent. That of a collection is stored, in the collection's rows.
const ADDRESSES: [&str; 2] = ["Addr", "DurableAddr"];

/// The crates whose optional fields are only in values that are stored with their field names.
const STORES_NAMES: [&str; 1] = ["workflow"];
