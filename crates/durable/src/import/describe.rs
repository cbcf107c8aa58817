//! Tells a tool which values a kind or one of its methods takes.

use std::cell::Cell;
use std::sync::Arc;

use bytes::Bytes;
use genserver::{System, Tagged};
use keyed::Key;
use netkernel::Responder;
use shards::{Broken, encode};
use values::cbor::Form;
use values::signature::Structure;
use values::stored::{self, Tree};

use super::{CollectionTarget, Target, Written, registers};
use crate::collections::row_type::{DeclaredCollection, RowType};
use crate::error::Error;
use crate::foreign::Foreign;
use crate::format::encoding::ordered;
use crate::format::registers::KIND_PREFIX;
use crate::format::rows::collections::Header;
use crate::format::rows::turns::state as state_row;
use crate::format::rows::{Expiring, end_of};
use crate::format::wire;
use crate::kind::AnyKind;
use crate::leader::Leader;
use crate::link::Link;
use crate::server::Server;

pub(crate) async fn describe(
    leader: Arc<Leader>,
    (key, method): (Key, Option<String>),
    responder: Responder,
) -> Result<(), Broken> {
    let row = state_row(&format!("{}/", key.kind()));
    let stored = leader.first(row.clone(), &end_of(&row)).await?;
    let stored =
        stored.map(|(_, value)| leader.term.health.decode::<Expiring<Tagged>>(&value)).transpose()?;
    let stored = stored.map(|row| row.value);
    let json = async {
        let (kind, method) = (leader.node.kind(key.kind())?, method.as_deref());
        let target = match Foreign::of(&*kind) {
            _ if key.kind().starts_with(KIND_PREFIX) => registers::target(&leader.node, key.kind(), method)?,
            Some(foreign) => Some(foreign.describe(&*kind, method).await?),
            None => Some(target(&leader, &*kind, &key, method, stored)?),
        };
        serde_json::to_string(&target).map_err(Error::invalid)
    };
    wire::reply(json.await.map(|json| encode(&json))).send(responder);
    Ok(())
}

/// The server of a new key, which takes no turn. So not even its `init` runs.
pub(super) fn idle_server(
    leader: &Arc<Leader>,
    kind: &dyn AnyKind,
    key: &Key,
) -> Result<(Box<dyn Server>, Arc<Link>), Error> {
    let link = Link::new(leader, key.clone(), Arc::default());
    let (server, _) = kind.load(&leader.node.system, &link, None)?;
    Ok((server, link))
}

/// `stored` is any state of the kind. It shows how a type without a first state names its fields.
fn target(
    leader: &Arc<Leader>,
    kind: &dyn AnyKind,
    key: &Key,
    method: Option<&str>,
    stored: Option<Tagged>,
) -> Result<Target, Error> {
    let (system, version) = (&leader.node.system, kind.version().into());
    if let Some(method) = method {
        let (structure, is_cast) = idle_server(leader, kind, key)?.0.describe(method)?;
        return Ok(Target { structure, version, collections: Vec::new(), is_cast, written: None });
    }
    let first = first_state(leader, kind, key)?;
    let example = first.clone().or_else(|| Some(kind.rewrite(system, &stored?, Form::Readable).ok()?.0));
    let fields = match example.as_deref().map(stored::decode).transpose().map_err(Error::invalid)? {
        Some(Tree::Map(fields)) => fields.iter().map(|(name, _)| name.name()).collect(),
        _ => Vec::new(),
    };
    let collections = match first {
        Some(first) => collections(system, kind, &first).map_err(Error::invalid)?,
        None => declared_collections(system, kind, example.as_deref()),
    };
    Ok(Target {
        structure: system.scope(|| kind.structure()),
        version,
        collections,
        is_cast: false,
        written: Some(Written { tag: kind.tag().to_owned(), fields, older: system.scope(|| kind.older()) }),
    })
}

/// That of a key, in CBOR. `None` if the kind has a constructor.
fn first_state(leader: &Arc<Leader>, kind: &dyn AnyKind, key: &Key) -> Result<Option<Bytes>, Error> {
    let (mut server, link) = idle_server(leader, kind, key)?;
    if server.is_absent() {
        return Ok(None);
    }
    Ok(Some(server.encode(&leader.node.system, &link, Some(Form::Readable))?.0.body))
}

/// The type of a collection's rows, in `owner` or else in any new key.
pub(super) fn row_type(
    leader: &Arc<Leader>,
    kind: &dyn AnyKind,
    (key, field): (&Key, &str),
    owner: Option<Bytes>,
) -> Result<Option<RowType>, Error> {
    let system = &leader.node.system;
    let Some(owner) = owner.map_or_else(|| first_state(leader, kind, key), |owner| Ok(Some(owner)))? else {
        let mut declared = system.scope(|| kind.declared_collections()).into_iter();
        return Ok(declared.find(|collection| collection.is_at(field)).and_then(|collection| collection.of));
    };
    let types = row_types(system, kind, &owner).map_err(Error::invalid)?;
    Ok(types.into_iter().find(|(path, ..)| path == field).and_then(|(.., of)| of))
}

/// Those of a kind without a first state. Only an `example` of a state tells the name of a field from its aliases.
fn declared_collections(
    system: &System,
    kind: &dyn AnyKind,
    example: Option<&[u8]>,
) -> Vec<CollectionTarget> {
    let written =
        example.and_then(|state| stored::decode(state).ok()).map_or_default(|state| Header::all_in(&state));
    let describe = |collection: DeclaredCollection| {
        let written = written.iter().map(|(path, _)| path).find(|path| collection.is_at(path));
        let any_path = || Vec::from_iter(collection.path.iter().map(|names| &names[0][..])).join(".");
        collection_target(system, written.cloned().unwrap_or_else(any_path), collection.is_log, collection.of)
    };
    system.scope(|| kind.declared_collections()).into_iter().map(describe).collect()
}

fn collection_target(system: &System, field: String, is_log: bool, of: Option<RowType>) -> CollectionTarget {
    let [key, value] = of.map_or([Structure::Any, Structure::Any], |of| system.scope(of.structures));
    CollectionTarget { field, is_log, key, value }
}

/// Those of a state of the current version, in CBOR.
pub(super) fn collections(
    system: &System,
    kind: &dyn AnyKind,
    state: &[u8],
) -> Result<Vec<CollectionTarget>, String> {
    let describe =
        |(field, header, of)| collection_target(system, field, matches!(header, Header::Log { .. }), of);
    Ok(row_types(system, kind, state)?.into_iter().map(describe).collect())
}

/// The path, the header and the type of each collection of such a state.
fn row_types(
    system: &System,
    kind: &dyn AnyKind,
    state: &[u8],
) -> Result<Vec<(String, Header, Option<RowType>)>, String> {
    // Only a collection that was decoded knows its type, and only the encoding has its path. An id links the two.
    let mut tree: Tree = stored::decode(state)?;
    let last_id = Cell::new(0);
    Header::renumber(&mut tree, &|_| last_id.replace(last_id.get() + 1) + 1);
    let numbered: Tagged = kind.tagged(None, ordered::joined(Form::of(state).mark(), &tree.encode()))?;
    let (_, _, types) = kind.rewrite_with_collections(system, &numbered, Form::Readable)?;
    let typed = |(field, header): (String, Header)| {
        let of = types.iter().find(|(typed, _)| *typed == header).and_then(|(_, name)| kind.row_type(name));
        (field, header, of)
    };
    Ok(Header::all_in(&tree).into_iter().map(typed).collect())
}
