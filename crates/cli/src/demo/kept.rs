//! Nodes that outlive the demonstration.

use std::path::PathBuf;

use clusterluck::netkernel::{Address, NodeId};

use super::bank::KEY;
use super::nodes::COOKIE_FILE;
use super::order;
use crate::account::KIND;
use crate::render::json::{Node, document, each};
use crate::usage::program;

/// The nodes that keep running, and their directory.
pub(crate) struct Kept {
    pub(super) nodes: Vec<KeptNode>,
    pub(super) folder: PathBuf,
}

/// One kept node.
pub(super) struct KeptNode {
    pub(super) id: NodeId,
    pub(super) address: Address,
    pub(super) pid: Option<u32>,
}

impl Kept {
    /// Commands to try on the nodes, and to stop them.
    pub(super) fn text(&self) -> String {
        let program = program();
        let port = self.nodes.first().map_or(0, |node| node.address.port());
        let pids: Vec<String> =
            self.nodes.iter().filter_map(|node| node.pid).map(|pid| pid.to_string()).collect();
        format!(
            "\nThe nodes keep running. To inspect them:\n\
             \n  export CLUSTERLUCK_COOKIE_FILE={}\
             \n  {program} -p {port} inspect\
             \n  {program} -p {port} members\
             \n  {program} -p {port} owner user:42 -n 3\
             \n  {program} -p {port} durable get {KIND} {KEY}\
             \n  {program} -p {port} workflow show {} {}\
             \n\nTo stop them, and then to remove what they wrote:\n\
             \n  kill {}\
             \n  rm -r {}\n",
            self.folder.join(COOKIE_FILE).display(),
            crate::order::KIND,
            order::KEY,
            pids.join(" "),
            self.folder.display(),
        )
    }
}

document! {
    struct KeptDocument(kept: &Kept) {
        folder: String = kept.folder.display().to_string(),
        cookie_file: String = kept.folder.join(COOKIE_FILE).display().to_string(),
        nodes: Vec<Running> = each(&kept.nodes, |KeptNode { id, address, pid }| {
            Running { node: Node { id: id.to_string(), host: address.host().to_owned(), port: address.port() }, pid: *pid }
        }),
    }

    struct Running { #[serde(flatten)] node: Node, pid: Option<u32> }
}
