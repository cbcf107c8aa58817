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
use crate::collections::row_type::RowType;
use crate::error::Error;
use crate::foreign::Foreign;
use crate::format::encoding::ordered;
use crate::format::registers::KIND_PREFIX;
use crate::format::rows::collections::Header;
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
    let json = async {
        let (kind, method) = (leader.node.kind(key.kind())?, method.as_deref());
        let target = match Foreign::of(&*kind) {
            _ if key.kind().starts_with(KIND_PREFIX) => registers::target(&leader.node, key.kind(), method)?,
            Some(foreign) => Some(foreign.describe(&*kind, method).await?),
            None => Some(target(&leader, &*kind, &key, method)?),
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

fn target(
    leader: &Arc<Leader>,
    kind: &dyn AnyKind,
    key: &Key,
    method: Option<&str>,
) -> Result<Target, Error> {
    let (system, version) = (&leader.node.system, kind.version().into());
    if let Some(method) = method {
        let (structure, is_cast) = idle_server(leader, kind, key)?.0.describe(method)?;
        return Ok(Target { structure, version, collections: Vec::new(), is_cast, written: None });
    }
    let first = first_state(leader, kind, key)?;
    let fields = match stored::decode(&first).map_err(Error::invalid)? {
        Tree::Map(fields) => fields.iter().map(|(name, _)| name.name()).collect(),
        _ => Vec::new(),
    };
    Ok(Target {
        structure: system.scope(|| kind.structure()),
        version,
        collections: collections(system, kind, &first).map_err(Error::invalid)?,
        is_cast: false,
        written: Some(Written { tag: kind.tag().to_owned(), fields, older: system.scope(|| kind.older()) }),
    })
}

/// In CBOR.
pub(super) fn first_state(leader: &Arc<Leader>, kind: &dyn AnyKind, key: &Key) -> Result<Bytes, Error> {
    let (mut server, link) = idle_server(leader, kind, key)?;
    Ok(server.encode(&leader.node.system, &link, Some(Form::Readable))?.0.body)
}

/// Those of a state of the current version, in CBOR.
pub(super) fn collections(
    system: &System,
    kind: &dyn AnyKind,
    state: &[u8],
) -> Result<Vec<CollectionTarget>, String> {
    let describe = |(field, header, of): (String, Header, Option<RowType>)| {
        let [key, value] = of.map_or([Structure::Any, Structure::Any], |of| system.scope(of.structures));
        CollectionTarget { field, is_log: matches!(header, Header::Log { .. }), key, value }
    };
    Ok(row_types(system, kind, state)?.into_iter().map(describe).collect())
}

/// The path, the header and the type of each collection of such a state.
pub(super) fn row_types(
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
