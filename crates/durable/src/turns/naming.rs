//! Stored messages. Handlers and other nodes take them in postcard, so they are converted when they are stored and when they are due.

use genserver::cbor::Transcoder;
use genserver::{JsonRequest, System, Tagged};

use crate::error::Error;
use crate::format::encoding::{is_named, named, tag_of};
use crate::server::{Server, contain};

/// Gives field names to the messages of one turn.
pub(crate) struct Namer<'a> {
    system: &'a System,
    has_names: bool,
    /// What the names have added. It does not count towards the limit of a turn, which was set without them.
    pub(crate) added_bytes: usize,
}

impl<'a> Namer<'a> {
    /// Without `has_names` all messages stay in postcard.
    pub(crate) fn new(system: &'a System, has_names: bool) -> Self {
        Self { system, has_names, added_bytes: 0 }
    }

    /// The form in which a message is stored. It stays as it is if CBOR would change it, or if it is in JSON.
    pub(crate) fn name(&mut self, message: Tagged, transcoder: Option<Transcoder>) -> Tagged {
        let is_wanted = self.has_names && !message.is::<JsonRequest>();
        let convert = |transcoder: Transcoder| {
            let cbor = transcoder.to_cbor(&message.body)?;
            // The bytes may differ for a `HashMap`.
            let (again, ignored) = transcoder.to_postcard(&cbor).ok()?;
            let is_same = again.len() == message.body.len() && ignored.fields.is_empty();
            is_same.then(|| named(&message.tag, message.version, cbor.into()))
        };
        let converted = transcoder.filter(|_| is_wanted).and_then(|transcoder| {
            let converted = contain(|| self.system.scope(|| convert(transcoder))).ok()??;
            let added_bytes = self.added_bytes + size(&converted).saturating_sub(size(&message));
            self.added_bytes = Some(added_bytes).filter(|bytes| *bytes <= NAME_BYTES_MAX)?;
            Some(converted)
        });
        converted.unwrap_or(message)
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
