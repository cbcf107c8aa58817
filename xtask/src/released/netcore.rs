//! Splits a released `netkernel` in two for the comparison of APIs, as today's is split.
//!
//! An item that today's `netkernel` re-exports from `netcore` is compared with `netcore`, and any other with `netkernel`. So a
//! missing re-export is reported as a removal.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::Result;
use quote::ToTokens;
use syn::{Ident, Item, ItemUse, UsePath, UseTree, Visibility, parse_quote};

use crate::cargo;

/// Does nothing in the tree of a release that has `netcore`.
pub(super) fn split_off(root: &Path, tree: &Path) -> Result<()> {
    let netkernel = tree.join("crates/netkernel");
    let netcore = tree.join("crates/netcore");
    if netcore.exists() {
        return Ok(());
    }
    cargo::run(Command::new("cp").arg("-R").arg(&netkernel).arg(&netcore))?;
    for file in ["src/lib.rs", "src/testing.rs"] {
        let moved = reexported(&fs::read_to_string(root.join("crates/netkernel").join(file))?)?;
        let released = fs::read_to_string(netkernel.join(file))?;
        fs::write(netkernel.join(file), hiding(&released, |name| moved.contains(name))?)?;
        // Both crates have the module `testing`.
        fs::write(netcore.join(file), hiding(&released, |name| !moved.contains(name) && name != "testing")?)?;
    }
    let manifest = netcore.join("Cargo.toml");
    Ok(fs::write(&manifest, netcore_manifest(&fs::read_to_string(&manifest)?))?)
}

/// The names that a file re-exports from `netcore`.
fn reexported(source: &str) -> Result<Vec<Ident>> {
    let mut names = Vec::new();
    for item in syn::parse_file(source)?.items {
        if let Item::Use(ItemUse { vis: Visibility::Public(_), tree: UseTree::Path(path), .. }) = item
            && path.ident == "netcore"
        {
            names.extend(single_uses(&path.tree).into_iter().map(|(name, _)| name));
        }
    }
    Ok(names)
}

/// Marks the chosen exports, modules and functions of a file as `doc(hidden)`.
fn hiding(source: &str, is_hidden: impl Fn(&Ident) -> bool) -> Result<String> {
    let mut file = syn::parse_file(source)?;
    let mark =
        |name: &Ident, item: Item| if is_hidden(name) { parse_quote!(#[doc(hidden)] #item) } else { item };
    for item in std::mem::take(&mut file.items) {
        match &item {
            Item::Use(export @ ItemUse { vis: Visibility::Public(_), .. }) => {
                for (name, tree) in single_uses(&export.tree) {
                    file.items.push(mark(&name, Item::Use(ItemUse { tree, ..export.clone() })));
                }
            }
            Item::Mod(module) if matches!(module.vis, Visibility::Public(_)) => {
                file.items.push(mark(&module.ident, item.clone()));
            }
            Item::Fn(function) => file.items.push(mark(&function.sig.ident, item.clone())),
            _ => file.items.push(item),
        }
    }
    Ok(file.into_token_stream().to_string())
}

/// Turns `a::{B, C}` into `a::B` and `a::C`, each with its name.
fn single_uses(tree: &UseTree) -> Vec<(Ident, UseTree)> {
    match tree {
        UseTree::Name(name) => vec![(name.ident.clone(), tree.clone())],
        UseTree::Rename(name) => vec![(name.rename.clone(), tree.clone())],
        UseTree::Group(group) => group.items.iter().flat_map(single_uses).collect(),
        UseTree::Path(path) => single_uses(&path.tree)
            .into_iter()
            .map(|(name, rest)| (name, UseTree::Path(UsePath { tree: Box::new(rest), ..path.clone() })))
            .collect(),
        UseTree::Glob(_) => unreachable!("netkernel names each of its exports"),
    }
}

/// The manifest of `netkernel` under the other name, without its tests and the features of the mesh.
fn netcore_manifest(netkernel: &str) -> String {
    let sections = netkernel.split("\n\n").filter(|section| !section.starts_with("[dev-dependencies]"));
    let is_of_mesh =
        |line: &str| ["optional = true", "\"dep:", "fuzzing = "].iter().any(|text| line.contains(text));
    let lines: Vec<&str> = sections.flat_map(str::lines).filter(|line| !is_of_mesh(line)).collect();
    lines.join("\n").replace("netkernel\"", "netcore\"")
}

#[cfg(test)]
mod tests {
    use quote::quote;

    use super::*;

    #[test]
    fn an_item_that_is_not_reexported_stays_in_the_comparison() {
        let moved = reexported("pub use netcore::{Call, host}; use netcore::Responder;").unwrap();
        let released = "pub use call::{Call, Responder}; pub mod host;";
        let expected = quote! { #[doc(hidden)] pub use call::Call; pub use call::Responder; #[doc(hidden)] pub mod host; };
        assert_eq!(hiding(released, |name| moved.contains(name)).unwrap(), expected.to_string());
    }
}
