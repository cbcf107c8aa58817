//! Which messages there are: what implements `Wire`, the commands of the control protocol, and gossip's own.

use anyhow::{Context, Result, bail};
use quote::ToTokens as _;
use syn::parse::{Parse, ParseStream};
use syn::punctuated::Punctuated;
use syn::{Expr, ImplItem, Item, ItemImpl, Lit, Token, Type};

use super::shape::Message;
use super::types::{Place, Types, implements};
use crate::tidy::repo::Repo;

/// All messages of the crates, by name.
pub(super) fn of(repo: &Repo) -> Result<Vec<Message>> {
    let types = Types::of(repo);
    let (mut messages, mut wrappers) = (Vec::new(), Vec::new());
    for file in repo.sources() {
        let Some(at) = Place::of(file) else { continue };
        let found = Found { types: &types, at, items: &file.items };
        found.messages(&mut messages, &mut wrappers).with_context(|| format!("in {}", file.path))?;
    }
    // A transparent wrapper may have the tag of its contents, to read the same values.
    wrappers.retain(|wrapper| !messages.contains(wrapper));
    messages.extend(wrappers);
    messages.sort();
    if let Some(pair) = messages.windows(2).find(|pair| pair[0].name == pair[1].name) {
        bail!("two messages are named `{}`", pair[0].name);
    }
    Ok(messages)
}

/// The items of one file.
struct Found<'a> {
    types: &'a Types<'a>,
    at: Place<'a>,
    items: &'a [Item],
}

impl Found<'_> {
    fn messages(&self, messages: &mut Vec<Message>, wrappers: &mut Vec<Message>) -> Result<()> {
        for item in self.items {
            match item {
                // What wraps any message is written by its own code: its own tests hold its bytes.
                Item::Impl(item) if implements(item, "Wire") && item.generics.type_params().count() > 0 => {}
                Item::Impl(item) if implements(item, "Wire") => {
                    let tag = constant(item, "TAG")?.context("a `Wire` without a TAG")?;
                    let version = constant(item, "VERSION")?.unwrap_or_else(|| "1".into());
                    let name = format!("{} {tag} {version}", self.at.package);
                    let list =
                        if self.is_transparent(&item.self_ty) { &mut *wrappers } else { &mut *messages };
                    self.add(list, name.clone(), &item.self_ty)?;
                    if let Some(reply) = self.reply_to(&item.self_ty) {
                        self.add(messages, format!("{name} reply"), reply)?;
                    }
                }
                Item::Macro(item) if item.mac.path.is_ident("commands") => {
                    let version = self.version("VERSION")?;
                    for command in
                        item.mac.parse_body_with(Punctuated::<Command, Token![,]>::parse_terminated)?
                    {
                        let name = format!("{} control {} {version}", self.at.package, command.name);
                        self.add(messages, name.clone(), &command.arguments)?;
                        self.add(messages, format!("{name} reply"), &command.answer)?;
                    }
                }
                _ => {}
            }
        }
        for (package, declared, version) in ALSO.iter().filter(|(package, ..)| *package == self.at.package) {
            if self.items.iter().any(|item| is_type(item, declared)) && self.version(version).is_ok() {
                let name = format!("{package} {declared} {}", self.version(version)?);
                self.add(messages, name, &syn::parse_str(declared)?)?;
            }
        }
        Ok(())
    }

    fn add(&self, messages: &mut Vec<Message>, name: String, of: &Type) -> Result<()> {
        let fields =
            self.types.expand(self.at, "", of, &mut Vec::new()).with_context(|| format!("in `{name}`"))?;
        messages.push(Message { name, fields });
        Ok(())
    }

    fn is_transparent(&self, of: &Type) -> bool {
        self.items.iter().any(|item| match item {
            Item::Struct(item) if item.ident == of.to_token_stream().to_string() => item
                .attrs
                .iter()
                .any(|attribute| attribute.meta.to_token_stream().to_string() == "serde (transparent)"),
            _ => false,
        })
    }

    /// The reply that `impl Request` declares.
    fn reply_to(&self, message: &Type) -> Option<&Type> {
        let text = |of: &Type| of.to_token_stream().to_string();
        self.items.iter().find_map(|item| match item {
            Item::Impl(item) if implements(item, "Request") && text(&item.self_ty) == text(message) => {
                item.items.iter().find_map(|item| match item {
                    ImplItem::Type(reply) if reply.ident == "Reply" => Some(&reply.ty),
                    _ => None,
                })
            }
            _ => None,
        })
    }

    /// The value of a constant of the file.
    fn version(&self, name: &str) -> Result<String> {
        let found = self.items.iter().find_map(|item| match item {
            Item::Const(item) if item.ident == name => literal(&item.expr),
            _ => None,
        });
        found.with_context(|| format!("no constant `{name}`"))
    }
}

/// What has no tag of its own: the crate, the type, and the constant beside it that is its version.
const ALSO: &[(&str, &str, &str)] = &[
    ("control", "Request", "VERSION"),
    ("control", "Response", "VERSION"),
    ("gossip", "Header", "PROTOCOL"),
    ("gossip", "Message", "PROTOCOL"),
    ("gossip", "Trailer", "PROTOCOL"),
    ("groups", "Message", "PROTOCOL"),
    ("groups", "Reply", "PROTOCOL"),
    ("table", "Envelope", "PROTOCOL"),
    ("table", "Cast", "PROTOCOL"),
    ("table", "Call", "PROTOCOL"),
    ("table", "Changes", "PROTOCOL"),
    ("table", "Trailer", "PROTOCOL"),
    ("table", "Empty", "PROTOCOL"),
    ("table", "Opened", "PROTOCOL"),
    ("table", "Progress", "PROTOCOL"),
    ("table", "CatalogCall", "PROTOCOL"),
    ("shards", "Request", "PROTOCOL"),
    ("shards", "Answer", "PROTOCOL"),
    ("shards", "Reply", "PROTOCOL"),
    ("shards", "Greeting", "PROTOCOL"),
    ("shards", "HeartbeatTrailer", "PROTOCOL"),
    ("shards", "Splits", "PROTOCOL"),
    ("shards", "Origin", "PROTOCOL"),
    ("shards", "StoredRivals", "FORMAT"),
    ("shards", "Note", "PROTOCOL"),
    ("shards", "Map", "PROTOCOL"),
    ("shards", "Survivor", "PROTOCOL"),
    ("shards", "Page", "FORMAT"),
    ("shards", "Counters", "FORMAT"),
    ("shards", "Logged", "FORMAT"),
    ("shards", "Label", "FORMAT"),
    ("shards", "Uploaded", "FORMAT"),
    ("shards", "Meta", "META_FORMAT"),
    ("durable", "Operation", "PROTOCOL"),
    ("durable", "Reply", "PROTOCOL"),
    ("durable", "Changes", "PROTOCOL"),
    ("durable", "FullInbox", "PROTOCOL"),
    ("durable", "Retried", "PROTOCOL"),
    ("durable", "Entries", "PROTOCOL"),
    ("durable", "Details", "PROTOCOL"),
    ("durable", "Decided", "PROTOCOL"),
    ("durable", "Ran", "PROTOCOL"),
    ("durable", "Outcome", "PROTOCOL"),
    ("durable", "Fate", "PROTOCOL"),
    ("durable", "Prepared", "FORMAT"),
    ("durable", "Header", "FORMAT"),
    ("durable", "Registered", "FORMAT"),
    ("durable", "Fingerprint", "FORMAT"),
    ("durable", "Head", "FORMAT"),
    ("durable", "FeedPage", "PROTOCOL"),
    ("durable", "StoredFeed", "FORMAT"),
    ("durable", "StoredChange", "FORMAT"),
    ("durable", "Backfill", "FORMAT"),
    ("durable", "Trouble", "FORMAT"),
    ("durable", "Mark", "FORMAT"),
    ("durable", "Fallback", "FORMAT"),
    ("durable", "Receipt", "FORMAT"),
    ("durable", "Layout", "FORMAT"),
    ("durable", "AskTrailer", "PROTOCOL"),
    ("durable", "Scheduled", "FORMAT"),
    ("durable", "Record", "FORMAT"),
    ("durable", "Accepted", "FORMAT"),
    ("durable", "SchemaPage", "FORMAT"),
    ("durable", "Migration", "PROTOCOL"),
    ("durable", "Converted", "PROTOCOL"),
    ("workflow", "Entry", "FORMAT"),
    ("routing", "Hop", "PROTOCOL"),
    ("lock", "Message", "PROTOCOL"),
    ("lock", "Reply", "PROTOCOL"),
    ("lock", "LogRecord", "FORMAT"),
    ("lock", "Snapshot", "FORMAT"),
];

/// A line of `commands!`: `"name" Arguments => Answer`.
struct Command {
    name: String,
    arguments: Type,
    answer: Type,
}

impl Parse for Command {
    fn parse(input: ParseStream<'_>) -> syn::Result<Self> {
        let name: syn::LitStr = input.parse()?;
        let arguments = input.parse()?;
        input.parse::<Token![=>]>()?;
        Ok(Self { name: name.value(), arguments, answer: input.parse()? })
    }
}

fn is_type(item: &Item, name: &str) -> bool {
    match item {
        Item::Struct(item) => item.ident == name,
        Item::Enum(item) => item.ident == name,
        Item::Type(item) => item.ident == name,
        _ => false,
    }
}

fn constant(item: &ItemImpl, name: &str) -> Result<Option<String>> {
    for item in &item.items {
        if let ImplItem::Const(constant) = item
            && constant.ident == name
        {
            let found = literal(&constant.expr);
            let text = || format!("`{name} = {}`: write the value itself", constant.expr.to_token_stream());
            return found.with_context(text).map(Some);
        }
    }
    Ok(None)
}

fn literal(of: &Expr) -> Option<String> {
    match of {
        Expr::Lit(of) => match &of.lit {
            Lit::Str(text) => Some(text.value()),
            Lit::Int(number) => Some(number.base10_digits().to_owned()),
            _ => None,
        },
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::super::shape;
    use super::*;

    fn lock(text: &str) -> String {
        let repo = Repo::made_of(&[
            ("crates/x/src/lib.rs", text),
            ("crates/y/src/lib.rs", ELSEWHERE),
            ("crates/y/src/testing/gate.rs", FOR_TESTS),
        ]);
        let messages = of(&repo).unwrap();
        shape::print(&messages).lines().filter(|line| !line.starts_with('#')).collect::<Vec<_>>().join("\n")
    }

    const ELSEWHERE: &str = "#[derive(Serialize)] pub struct Place { host: String, port: u16 }
        pub struct Hand; impl Serialize for Hand {}";
    const FOR_TESTS: &str = "#[derive(Serialize)] struct Ask;
        impl Wire for Ask { const TAG: &'static str = \"ask\"; }";

    #[test]
    fn structs_vanish_and_enums_show_their_variants() {
        let text = "
            impl Wire for Get { const TAG: &'static str = \"get\"; const VERSION: u16 = 2; }
            impl Request for Get { type Reply = Result<Vec<u8>, Why>; }
            #[derive(Serialize, Deserialize)] struct Get { at: y::Place, id: Id, kind: Option<Kind>, by: Hand }
            #[derive(Serialize)] struct Id(u64);
            #[derive(Serialize)] enum Kind { One, Two(u8, bool), Three { deep: Box<Kind> } }
            #[derive(Serialize)] #[serde(into = \"String\")] struct Why;
        ";
        let wanted = "
x get 2
  at.host: string
  at.port: u16
  id: u64
  kind: option
    : enum
      One
      Two
        0: u8
        1: bool
      Three
        deep: x::Kind again
  by: y::Hand

x get 2 reply
  : enum
    Ok
      : seq
        : u8
    Err
      : string";
        assert_eq!(lock(text), wanted);
    }

    #[test]
    fn only_the_types_that_are_sent_are_expanded() {
        let text = "
            impl Wire for Get { const TAG: &'static str = \"get\"; }
            #[derive(Serialize)] struct Get { to: DurableAddr<State>, last: Timed<Place> }
            #[derive(Serialize)] struct Timed<T> { ms: u64, value: T }
            #[derive(Serialize)] struct State { cents: u64 }
            struct DurableAddr<S>(PhantomData<S>);
        ";
        let namesake = "struct Place;";
        let files = [
            ("crates/x/src/a.rs", text),
            ("crates/x/src/b.rs", namesake),
            ("crates/y/src/lib.rs", ELSEWHERE),
        ];
        let wanted = "
x get 1
  to: x::DurableAddr
  last.ms: u64
  last.value.host: string
  last.value.port: u16
";
        assert_eq!(of(&Repo::made_of(&files)).unwrap(), shape::parse(wanted).unwrap());
    }

    #[test]
    fn commands_are_found_and_tests_are_not() {
        let text = "
            const VERSION: u16 = 3;
            commands! { \"nodes\" Nodes => BTreeMap<String, u32>, }
            #[derive(Serialize)] #[serde(remote = \"Self\")] struct Nodes { of: u8 }
            #[cfg(test)] impl Wire for Odd { const TAG: &'static str = \"odd\"; }
        ";
        let wanted = "
x control nodes 3
  : growing
    of: u8

x control nodes 3 reply
  : map
    key: string
    value: u32";
        assert_eq!(lock(text), wanted);
    }

    #[test]
    fn what_cannot_be_told_is_an_error() {
        let wire = "impl Wire for Get { const TAG: &'static str = \"get\"; }";
        for text in [
            "impl Wire for Get { const TAG: &'static str = NAME; } #[derive(Serialize)] struct Get;"
                .to_owned(),
            format!("{wire} #[derive(Serialize)] #[serde(untagged)] enum Get {{ A }}"),
            format!("{wire} #[derive(Serialize)] struct Get {{ #[serde(flatten)] a: A }}"),
            format!("{wire} {wire} #[derive(Serialize)] struct Get;"),
        ] {
            assert!(of(&Repo::made_of(&[("crates/x/src/lib.rs", text.as_str())])).is_err(), "{text}");
        }
    }
}
