//! A public API shows the types of its own crate: whoever depends on a crate depends on what it shows.
//!
//! It reads public signatures, and resolves their paths by the `use` items of the file. It sees neither what a macro makes, nor
//! a foreign type behind a private alias.

use std::collections::{BTreeMap, BTreeSet};

use syn::spanned::Spanned;
use syn::visit::{self, Visit};
use syn::{ImplItem, Item, UseTree, Visibility};

use super::repo::{Breach, File, Repo};

const ALLOWED: &[&str] = &[
    "bytes",
    "serde",
    "tracing",
    "tokio::io::",
    "tokio::net::TcpListener",
    // The trait of `futures-core`, which readers implement.
    "futures_core::Stream",
    "futures_util::stream::Stream",
    // Behind a feature, for users' own laws.
    "proptest",
];

/// A crate whose purpose is to hand out the types of another, or that takes the umbrella's task tracker.
const WRAPPERS: &[(&str, &str)] = &[
    ("storage", "redb"),
    ("http", "axum"),
    ("http", "schemars"),
    ("genserver", "schemars"),
    ("layers", "tokio_util"),
    ("routing", "tokio_util"),
];

/// Hidden modules that only our own crates use. Those pin each other, so they agree on the version of a foreign type.
const INTERNAL: &[&str] = &["crates/durable/src/seams/times.rs", "crates/netkernel/src/input/text.rs"];

pub(super) fn check(repo: &Repo) -> Vec<Breach> {
    let mut public: BTreeMap<_, BTreeSet<String>> = BTreeMap::new();
    for file in repo.sources() {
        public.entry(file.crate_name()).or_default().extend(file.items.iter().filter_map(public_type));
    }
    let mut breaches = Vec::new();
    for file in repo.sources().filter(|file| !INTERNAL.contains(&file.path.as_str())) {
        let Some(foreign) = file.crate_name().and_then(|name| repo.foreign.get(name)) else { continue };
        let mut imports = BTreeMap::new();
        for item in &file.items {
            if let Item::Use(item) = item {
                bring_in(&item.tree, "", &mut imports);
            }
        }
        let mut walk =
            Walk { file, foreign, public: &public[&file.crate_name()], imports, breaches: &mut breaches };
        file.items.iter().for_each(|item| walk.visit_item(item));
    }
    breaches
}

fn public_type(item: &Item) -> Option<String> {
    let (visibility, name) = match item {
        Item::Struct(item) => (&item.vis, &item.ident),
        Item::Enum(item) => (&item.vis, &item.ident),
        _ => return None,
    };
    is_public(visibility).then(|| name.to_string())
}

/// The names that a `use` item brings in, with their full paths.
fn bring_in(tree: &UseTree, prefix: &str, imports: &mut BTreeMap<String, String>) {
    let mut add = |name: &syn::Ident, of: &syn::Ident| {
        let path =
            if of == "self" { prefix.trim_end_matches("::").to_owned() } else { format!("{prefix}{of}") };
        let name = if name == "self" {
            path.rsplit("::").next().unwrap_or_default().to_owned()
        } else {
            name.to_string()
        };
        imports.insert(name, path);
    };
    match tree {
        UseTree::Path(path) => bring_in(&path.tree, &format!("{prefix}{}::", path.ident), imports),
        UseTree::Group(group) => group.items.iter().for_each(|tree| bring_in(tree, prefix, imports)),
        UseTree::Name(name) => add(&name.ident, &name.ident),
        UseTree::Rename(rename) => add(&rename.rename, &rename.ident),
        UseTree::Glob(_) => {}
    }
}

struct Walk<'a> {
    file: &'a File,
    foreign: &'a BTreeSet<String>,
    public: &'a BTreeSet<String>,
    imports: BTreeMap<String, String>,
    breaches: &'a mut Vec<Breach>,
}

impl Walk<'_> {
    /// netcore has hidden items for netkernel, which are no part of its API.
    fn is_api(&self, visibility: &Visibility, attributes: &[syn::Attribute]) -> bool {
        let hides = |attribute: &syn::Attribute| {
            attribute.path().is_ident("doc")
                && attribute.parse_args::<syn::Ident>().is_ok_and(|word| word == "hidden")
        };
        let is_internal = self.file.crate_name() == Some("netcore") && attributes.iter().any(hides);
        is_public(visibility) && !is_internal
    }

    fn shows(&mut self, path: &str, line: usize) {
        let (first, rest) = path.split_once("::").unwrap_or((path, ""));
        let path = match self.imports.get(first) {
            Some(import) if rest.is_empty() => import.clone(),
            Some(import) => format!("{import}::{rest}"),
            None => path.to_owned(),
        };
        let root = path.split("::").next().unwrap_or_default();
        let is_wrapped = self.file.crate_name().is_some_and(|name| WRAPPERS.contains(&(name, root)));
        if self.foreign.contains(root)
            && !is_wrapped
            && !ALLOWED.iter().any(|allowed| path.starts_with(allowed))
        {
            let message = format!("the public API shows `{path}`: wrap it in a type of our own, or hide it");
            self.breaches.push(self.file.breach(line, message));
        }
    }
}

impl<'ast> Visit<'ast> for Walk<'_> {
    fn visit_item(&mut self, item: &'ast Item) {
        let is_shown = match item {
            Item::Const(item) => is_public(&item.vis),
            Item::Enum(item) => is_public(&item.vis),
            Item::Fn(item) => self.is_api(&item.vis, &item.attrs),
            Item::Struct(item) => is_public(&item.vis),
            Item::Trait(item) => is_public(&item.vis),
            Item::Type(item) => self.is_api(&item.vis, &item.attrs),
            Item::Impl(_) | Item::Mod(_) => true,
            Item::Use(item) if is_public(&item.vis) => {
                let mut imports = BTreeMap::new();
                bring_in(&item.tree, "", &mut imports);
                imports.values().for_each(|path| self.shows(path, item.span().start().line));
                false
            }
            _ => false,
        };
        if is_shown {
            visit::visit_item(self, item);
        }
    }

    fn visit_item_impl(&mut self, item: &'ast syn::ItemImpl) {
        let named = |path: &syn::Path| path.segments.last().map(|segment| segment.ident.to_string());
        let target = if let syn::Type::Path(of) = &*item.self_ty { named(&of.path) } else { None };
        if !target.is_some_and(|target| self.public.contains(&target)) {
            return;
        }
        if let Some((path, _)) = &item.trait_ {
            self.visit_path(path);
        }
        for of in &item.items {
            match of {
                ImplItem::Fn(of) if self.is_api(&of.vis, &of.attrs) => self.visit_signature(&of.sig),
                ImplItem::Const(of) if is_public(&of.vis) => self.visit_type(&of.ty),
                ImplItem::Type(of) => self.visit_type(&of.ty),
                _ => {}
            }
        }
    }

    fn visit_variant(&mut self, variant: &'ast syn::Variant) {
        variant.fields.iter().for_each(|field| self.visit_type(&field.ty));
    }

    fn visit_field(&mut self, field: &'ast syn::Field) {
        if self.is_api(&field.vis, &field.attrs) {
            self.visit_type(&field.ty);
        }
    }

    fn visit_path(&mut self, path: &'ast syn::Path) {
        let names: Vec<_> = path.segments.iter().map(|segment| segment.ident.to_string()).collect();
        self.shows(&names.join("::"), path.span().start().line);
        visit::visit_path(self, path);
    }

    // Neither is part of a signature.
    fn visit_expr(&mut self, _: &'ast syn::Expr) {}
    fn visit_block(&mut self, _: &'ast syn::Block) {}
    fn visit_attribute(&mut self, _: &'ast syn::Attribute) {}
}

fn is_public(visibility: &Visibility) -> bool {
    matches!(visibility, Visibility::Public(_))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::repo::places;

    fn lines(text: &str) -> Vec<String> {
        let mut repo = Repo::made_of(&[("crates/a/src/lib.rs", text)]);
        repo.foreign.insert("a".to_owned(), ["snow", "tokio", "bytes"].map(str::to_owned).into());
        places(&check(&repo)).iter().map(|place| place.replace("crates/a/src/lib.rs:", "")).collect()
    }

    #[test]
    fn an_own_api_passes() {
        let text = "
            use bytes::Bytes;
            use snow::{Builder, TransportState};
            pub struct Session { pub body: Bytes, state: TransportState }
            pub(crate) fn builder() -> Builder { snow::f() }
            impl Session {
                pub fn send<W: tokio::io::AsyncWrite>(&self, to: W) -> Result<(), crate::Error> { snow::f() }
                fn inner(&self) -> snow::Error { loop {} }
            }
            struct Hidden;
            impl From<snow::Error> for Hidden {}
            #[cfg(test)]
            mod tests { pub fn f() -> snow::Error { loop {} } }
        ";
        assert_eq!(lines(text), [""; 0]);
    }

    #[test]
    fn only_the_hidden_items_of_netcore_are_exempt() {
        let text =
            "#[doc(hidden)] pub fn a(at: tokio::time::Instant) {}\npub fn b(at: tokio::time::Instant) {}";
        assert_eq!(lines(text), ["1", "2"]);
        let mut repo = Repo::made_of(&[("crates/netcore/src/lib.rs", text)]);
        repo.foreign.insert("netcore".to_owned(), ["tokio".to_owned()].into());
        assert_eq!(places(&check(&repo)), ["crates/netcore/src/lib.rs:2"]);
    }

    #[test]
    fn foreign_types_are_caught_wherever_they_show() {
        let text = [
            "use snow::Error as Noise;",
            "pub use snow::Keypair;",
            "pub fn a(x: &Noise) {}",
            "pub struct S { pub state: Option<snow::TransportState> }",
            "pub enum E { Handshake(snow::Error) }",
            "impl From<snow::Error> for E {}",
            "pub trait T: snow::resolvers::CryptoResolver {}",
            "pub fn b() -> impl Fn(tokio::time::Instant) {}",
            "impl S { pub fn c(&self) where Noise: Sized {} }",
            "impl Iterator for S { type Item = Noise; }",
            "pub type Alias = tokio::task::JoinHandle<()>;",
        ];
        let expected: Vec<_> = (2..=11).map(|line| line.to_string()).collect();
        let mut found = lines(&text.join("\n"));
        found.sort_by_key(|line| line.parse::<usize>().unwrap());
        assert_eq!(found, expected);
    }
}
