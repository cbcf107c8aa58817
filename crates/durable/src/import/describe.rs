//! Tells a tool which values a kind or one of its methods takes.

use std::cell::Cell;
use std::sync::Arc;

use keyed::Key;
use netkernel::Responder;
use shards::{Broken, encode};
use values::cbor::Form;
use values::signature::Structure;
use values::stored::{self, Tree};

use super::foreign::Foreign;
use super::{CollectionTarget, Target, importable};
use crate::collections::Source;
use crate::effects::Effects;
use crate::error::Error;
use crate::format::encoding::ordered;
use crate::format::rows::collections::Header;
use crate::format::wire;
use crate::kind::AnyKind;
use crate::leader::Leader;
use crate::server::Server;

pub(crate) async fn describe(
    leader: Arc<Leader>,
    (key, method): (Key, Option<String>),
    responder: Responder,
) -> Result<(), Broken> {
    let json = async {
        let kind = importable(&leader, key.kind(), method.is_none())?;
        if let Some(foreign) = Foreign::of(&*kind) {
            return foreign.describe(method.as_deref()).await;
        }
        serde_json::to_string(&target(&leader, &*kind, &key, method.as_deref())?).map_err(Error::invalid)
    };
    wire::reply(json.await.map(|json| encode(&json))).send(responder);
    Ok(())
}

/// The server of a new key, which takes no turn. So not even its `init` runs.
pub(super) fn idle_server(
    leader: &Arc<Leader>,
    kind: &dyn AnyKind,
    key: &Key,
) -> Result<(Box<dyn Server>, Arc<Source>), Error> {
    let numbers = leader.state().gate.numbers();
    let effects = Effects::new(key.clone(), Arc::clone(&numbers), leader);
    let source = Arc::new(Source {
        key: key.clone(),
        leader: Arc::downgrade(leader),
        activity: Arc::default(),
        numbers,
    });
    let (server, _) = kind.load(&leader.node.system, effects, &source, None)?;
    Ok((server, source))
}

fn target(
    leader: &Arc<Leader>,
    kind: &dyn AnyKind,
    key: &Key,
    method: Option<&str>,
) -> Result<Target, Error> {
    let (system, version) = (&leader.node.system, kind.version().into());
    let (mut server, source) = idle_server(leader, kind, key)?;
    if let Some(method) = method {
        let (structure, is_cast) = server.describe(method)?;
        return Ok(Target { structure, version, collections: Vec::new(), is_cast });
    }
    // Only a collection that was decoded knows its type, and only the encoding has its path. An id links the two.
    let (mut first, _) = server.encode(system, &source, Some(Form::Readable))?;
    let mut tree: Tree = stored::decode(&first.body).map_err(Error::invalid)?;
    let last_id = Cell::new(0);
    Header::renumber(&mut tree, &|_| last_id.replace(last_id.get() + 1) + 1);
    first.body = ordered::joined(Form::of(&first.body).mark(), &tree.encode());
    let (_, _, types) =
        kind.rewrite_with_collections(system, &first, Form::Readable).map_err(Error::invalid)?;
    let collection = |(field, header): (String, Header)| {
        let of = types.iter().find(|(typed, _)| *typed == header).and_then(|(_, name)| kind.row_type(name));
        let [key, value] = of.map_or([Structure::Any, Structure::Any], |of| system.scope(of.structures));
        CollectionTarget { field, is_log: matches!(header, Header::Log { .. }), key, value }
    };
    let collections = Header::all_in(&tree).into_iter().map(collection).collect();
    Ok(Target { structure: system.scope(|| kind.structure()), version, collections, is_cast: false })
}
