//! Why a node did not execute a command.

use netkernel::input::quote::shortened;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use thiserror::Error;

use super::growing::{growing, padded};

/// Why a node did not execute a command. The node is unaffected.
///
/// It is sent with its message text, so a reader that does not know a variant still gets the text, as
/// [`Failed`](Self::Failed).
#[derive(Debug, Clone, PartialEq, Eq, Error, Serialize, Deserialize)]
#[serde(remote = "Self")]
#[non_exhaustive]
pub enum Failure {
    /// The node is older or newer than the command.
    #[error("this node (clusterluck {release}) does not know the command `{command}`; it knows: {}", known.join(", "))]
    UnknownCommand {
        /// The command asked for.
        command: String,
        /// The node's release.
        release: String,
        /// The commands it knows.
        known: Vec<String>,
    },
    /// The arguments could not be read.
    #[error("the arguments of `{command}` cannot be read; the command line and the node differ in version")]
    Malformed {
        /// The command asked for.
        command: String,
    },
    /// The ring has no node of that id.
    #[error("'{id}' is not defined in this ring.")]
    UnknownNode {
        /// The id asked for.
        id: String,
    },
    /// The node is in no ring.
    #[error("this node is in no ring; join one with `clusterluck join <ring>`")]
    NotInRing,
    /// An argument is invalid.
    #[error("{reason}")]
    Invalid {
        /// The argument, and its valid values.
        reason: String,
    },
    /// The operation was tried and did not succeed.
    #[error("{reason}")]
    Failed {
        /// The cause.
        reason: String,
    },
    /// The command's protocol version is newer than the node's.
    #[error(
        "this node (clusterluck {release}) speaks version {newest} of the control protocol, not version {version}"
    )]
    NewerProtocol {
        /// The command's protocol version.
        version: u16,
        /// The newest version the node speaks.
        newest: u16,
        /// The node's release.
        release: String,
    },
    /// The answer is larger than a message. The node keeps it for half a minute, to be fetched by [`Part`](crate::Part);
    /// [`Client`](crate::Client) does that automatically.
    #[error(
        "the answer takes {bytes} bytes, more than one message; a newer command line fetches it in parts"
    )]
    TooLarge {
        /// The number that the answer is kept under.
        answer: u64,
        /// Its size.
        bytes: u64,
    },
}

impl Failure {
    /// Shortens its quotations of the command. Otherwise the failure of a large command would not fit into a message.
    pub(crate) fn shortened(mut self) -> Self {
        match &mut self {
            Self::UnknownCommand { command: text, .. }
            | Self::UnknownNode { id: text }
            | Self::Invalid { reason: text }
            | Self::Failed { reason: text } => *text = shortened(text),
            Self::Malformed { .. } | Self::NotInRing | Self::NewerProtocol { .. } | Self::TooLarge { .. } => {
            }
        }
        self
    }
}

/// The wire form of a failure.
#[derive(Serialize, Deserialize)]
#[serde(remote = "Self")]
struct WireFailure {
    words: String,
    kind: Vec<u8>,
}

growing!(WireFailure);

impl Serialize for Failure {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        struct Kind<'a>(&'a Failure);
        impl Serialize for Kind<'_> {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                Failure::serialize(self.0, serializer)
            }
        }
        let kind = postcard::to_vec(&Kind(self)).map_err(serde::ser::Error::custom)?;
        Serialize::serialize(&WireFailure { words: self.to_string(), kind }, serializer)
    }
}

impl<'de> Deserialize<'de> for Failure {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Kind(Failure);
        impl<'de> Deserialize<'de> for Kind {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                Failure::deserialize(deserializer).map(Self)
            }
        }
        let WireFailure { words, kind } = Deserialize::deserialize(deserializer)?;
        Ok(padded::<Kind>(&kind).map_or(Self::Failed { reason: words }, |kind| kind.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_of_a_later_release_keeps_its_words() {
        let told = WireFailure { words: "the node is on holiday".into(), kind: vec![99, 1, 2] };
        let read: Failure = postcard::from_bytes(&postcard::to_vec(&told).unwrap()).unwrap();
        assert_eq!(read, Failure::Failed { reason: "the node is on holiday".into() });
    }

    #[test]
    fn a_failure_that_is_known_is_read_as_what_it_is() {
        for failure in [Failure::NotInRing, Failure::UnknownNode { id: "n".into() }] {
            let sent = postcard::to_vec(&failure).unwrap();
            assert_eq!(postcard::from_bytes::<Failure>(&sent).unwrap(), failure);
        }
    }
}
