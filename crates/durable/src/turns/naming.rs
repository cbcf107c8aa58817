//! Stored messages. Handlers and other nodes take them in postcard, so they are converted when they are stored and when they are due.

use genserver::cbor::{self, Form, Transcoder};
use genserver::{JsonRequest, System, Tagged};

use crate::error::Error;
use crate::format::encoding::{READABLE_VERSION, is_named, named, tag_of};
use crate::format::registers::without_names;
use crate::leader::Leader;
use crate::server::{Server, contain};

/// Gives field names to the messages of one turn.
pub(crate) struct Namer<'a> {
    leader: &'a Leader,
    has_names: bool,
    newest: Form,
    /// What the names have added. It does not count towards the limit of a turn, which was set without them.
    pub(crate) added_bytes: usize,
}

impl<'a> Namer<'a> {
    /// Without `has_names` all messages stay in postcard.
    pub(crate) fn new(leader: &'a Leader, has_names: bool, newest: Form) -> Self {
        Self { leader, has_names, newest, added_bytes: 0 }
    }

    /// The form in which a message is stored. It stays as it is if CBOR would change it, or if it is in JSON.
    pub(crate) fn name(&mut self, message: Tagged, transcoder: Option<Transcoder>) -> Result<Tagged, Error> {
        if cbor::in_body(&message.body).is_some() {
            // After a rollback it would block the later messages of its key.
            let feature = || format!("messages such as `{}`, which postcard cannot carry,", message.tag);
            return match self.newest {
                Form::Readable => Ok(message),
                Form::Compact => Err(self.leader.lacks_version(&feature(), READABLE_VERSION)),
            };
        }
        let (plain, named) = match without_names(&message) {
            Some(plain) => (plain, Some(message).filter(|_| self.newest == Form::Readable)),
            None => {
                let named = transcoder.and_then(|transcoder| self.convert(&message, transcoder));
                (message, named)
            }
        };
        let added_bytes = self.added_bytes + named.as_ref().map_or(0, size).saturating_sub(size(&plain));
        let Some(named) = named.filter(|_| added_bytes <= NAME_BYTES_MAX) else { return Ok(plain) };
        self.added_bytes = added_bytes;
        Ok(named)
    }

    fn convert(&self, message: &Tagged, transcoder: Transcoder) -> Option<Tagged> {
        if !self.has_names || message.is::<JsonRequest>() {
            return None;
        }
        let convert = || {
            let cbor = transcoder.to_cbor_as(&message.body, self.newest)?;
            // An earlier release may have written a `HashMap` in another order.
            let (again, ignored) = transcoder.to_postcard(&cbor).ok()?;
            let is_same = again.len() == message.body.len() && ignored.fields.is_empty();
            is_same.then(|| named(&message.tag, message.version, cbor.into()))
        };
        contain(|| self.leader.node.system.scope(convert)).ok()?
    }
}

/// A stored message, as its server takes it. A field that this build does not know would be lost, so that is an error.
pub(crate) fn readable(system: &System, server: &dyn Server, stored: &Tagged) -> Result<Tagged, Error> {
    let plain = |body| Tagged { tag: tag_of(stored).to_owned(), version: stored.version, body };
    let Some(transcoder) = is_named(stored).then(|| server.transcoder(&plain(stored.body.clone()))).flatten()
    else {
        // Without a route, the server rejects it.
        return Ok(plain(stored.body.clone()));
    };
    let failed = |reason| Error::rolled_back(format_args!("the message `{}` {reason}", tag_of(stored)));
    match contain(|| system.scope(|| transcoder.to_postcard(&stored.body)))? {
        Ok((body, ignored)) => match ignored.with_value {
            None => Ok(plain(body)),
            Some(field) => Err(failed(format!("has the field `{field}`, which this build does not know"))),
        },
        Err(error) => Err(failed(format!("does not fit this build: {error}"))),
    }
}

fn size(message: &Tagged) -> usize {
    message.tag.len() + message.body.len()
}

/// With the names of the state, an entry still fits into a message of the mesh.
const NAME_BYTES_MAX: usize = 256 << 10;
