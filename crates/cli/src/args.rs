//! The options of every command, and the arguments that several share.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, anyhow};
use clap::builder::{EnumValueParser, PathBufValueParser, StringValueParser};
use clap::{Args, ValueHint};
use clusterluck::control::NodeInfo;
pub(crate) use clusterluck::control::process::duration;
use clusterluck::netkernel::{Address, NodeId};
use zeroize::Zeroizing;

use crate::output::Format;
use crate::values::Trimmed;

/// The target node, the credentials and the output format.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Options of every command")]
pub(crate) struct Options {
    /// Id of the node that must answer [default: any]
    #[arg(short = 'I', long, global = true, value_name = "ID", env = "CLUSTERLUCK_INSTANCE")]
    #[arg(value_parser = Trimmed(str::parse::<NodeId>), value_hint = ValueHint::Other)]
    pub(crate) instance: Option<NodeId>,

    /// Host of the node
    #[arg(short = 'H', long, global = true, value_name = "HOST", env = "CLUSTERLUCK_HOSTNAME")]
    #[arg(value_parser = Trimmed(StringValueParser::new()))]
    #[arg(default_value = "127.0.0.1", value_hint = ValueHint::Hostname)]
    pub(crate) hostname: String,

    // Not CLUSTERLUCK_PORT: Kubernetes sets that to a URL in every pod beside a service called `clusterluck`.
    /// Port of the node
    #[arg(short, long, global = true, default_value_t = 7022, env = "CLUSTERLUCK_NODE_PORT")]
    #[arg(value_parser = Trimmed(clap::value_parser!(u16).range(1..)))]
    pub(crate) port: u16,

    /// The cookie itself; other users can see it in the process list
    #[arg(short = 'a', long, global = true, value_name = "COOKIE", value_hint = ValueHint::Other)]
    pub(crate) key: Option<Key>,

    /// File that holds the cookie, readable by its owner only
    #[arg(long, global = true, value_name = "PATH", env = "CLUSTERLUCK_COOKIE_FILE")]
    #[arg(value_parser = Trimmed(PathBufValueParser::new()))]
    pub(crate) cookie_file: Option<PathBuf>,

    /// Directory with tls.crt, tls.key and ca.crt, for clusters that use TLS
    #[arg(long, global = true, value_name = "FOLDER", env = "CLUSTERLUCK_TLS")]
    #[arg(value_parser = Trimmed(PathBufValueParser::new()), value_hint = ValueHint::DirPath)]
    pub(crate) tls: Option<PathBuf>,

    /// How long to wait for an answer, such as 500ms, 5s or 1m
    #[arg(long, global = true, value_name = "TIME", default_value = "5s", value_parser = Trimmed(duration))]
    #[arg(env = "CLUSTERLUCK_TIMEOUT", value_hint = ValueHint::Other)]
    pub(crate) timeout: Duration,

    /// Print one JSON document; this is the default when the output is not a terminal
    #[arg(long, global = true, conflicts_with = "text")]
    json: bool,

    /// Print text, even when the output is not a terminal
    #[arg(long, global = true)]
    text: bool,

    /// The output format, unless --json or --text is given
    #[arg(long, global = true, hide_possible_values = true, value_name = "json|text")]
    #[arg(value_parser = Trimmed(EnumValueParser::<Format>::new()), env = OUTPUT)]
    output: Option<Format>,

    /// Print without colours, as with the variable NO_COLOR
    #[arg(long, global = true)]
    pub(crate) no_color: bool,
}

impl Options {
    /// The output format, if one was chosen.
    pub(crate) fn format(&self) -> Option<Format> {
        match (self.json, self.text) {
            (true, _) => Some(Format::Json),
            (_, true) => Some(Format::Text),
            _ => self.output,
        }
    }

    /// The node's address.
    pub(crate) fn address(&self) -> Result<Address> {
        address(&self.hostname, self.port)
    }

    /// The options for a node on this machine.
    pub(crate) fn local(address: &Address, cookie_file: PathBuf) -> Self {
        Self {
            instance: None,
            hostname: address.host().to_owned(),
            port: address.port(),
            key: None,
            cookie_file: Some(cookie_file),
            tls: None,
            timeout: Duration::from_secs(5),
            json: false,
            text: false,
            output: None,
            no_color: false,
        }
    }

    /// The same options for another node.
    pub(crate) fn of(&self, node: &NodeInfo) -> Result<Self> {
        let (instance, hostname) = (Some(NodeId::new(&node.id)?), node.host.clone());
        Ok(Self { instance, hostname, port: node.port, ..self.clone() })
    }
}

/// Parses an address that is given as two words. An IPv6 address may be in brackets, as it is before a port.
pub(crate) fn address(host: &str, port: u16) -> Result<Address> {
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    Address::new(bare, port).map_err(|error| anyhow!("`{host}` is not a valid host: {error}"))
}

/// Parses a seed: `host:port`, or the equivalent `dns:host:port`.
pub(crate) fn seed(text: &str) -> Result<Address, String> {
    let address = text.strip_prefix("dns:").unwrap_or(text).parse();
    address.map_err(|error| format!("{error}; write host:port"))
}

/// Holds `json` or `text`.
pub(crate) const OUTPUT: &str = "CLUSTERLUCK_OUTPUT";

/// A cookie given as an option; never shown.
#[derive(Clone)]
pub(crate) struct Key(pub(crate) Zeroizing<String>);

impl From<&str> for Key {
    fn from(text: &str) -> Self {
        Self(Zeroizing::new(text.to_owned()))
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Key(..)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_have_units_and_bounds() {
        for (text, millis) in [
            ("500ms", 500),
            ("5", 5_000),
            ("5s", 5_000),
            ("1.5s", 1_500),
            ("4m 10s", 250_000),
            ("2m", 120_000),
            ("1440m", 86_400_000),
            ("24h", 86_400_000),
            ("365d", 31_536_000_000),
        ] {
            assert_eq!(duration(text), Ok(Duration::from_millis(millis)), "{text}");
        }
        for text in ["", "0", "0h", "-1", "1.5", "5M", "1us", "s", "366d", "99999999999999999999"] {
            assert!(duration(text).is_err(), "{text:?} was accepted");
        }
    }

    #[test]
    fn seeds_are_addresses() {
        for text in ["nodes.example:7022", "dns:nodes.example:7022", "[::1]:7022"] {
            assert_eq!(seed(text).unwrap().to_string(), text.trim_start_matches("dns:"));
        }
        for text in ["", "dns:", "dns:nodes.example", "nodes.example"] {
            assert!(seed(text).unwrap_err().contains("host:port"), "{text:?}");
        }
    }

    #[test]
    fn hosts_may_stand_in_brackets() {
        for host in ["::1", "[::1]"] {
            assert_eq!(address(host, 7).unwrap().to_string(), "[::1]:7");
        }
        for host in ["", "[]", "a b"] {
            assert!(address(host, 7).unwrap_err().to_string().contains("is not a valid host"), "{host:?}");
        }
    }
}
