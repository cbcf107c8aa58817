//! Groups of gen_servers. They keep no data: a server that restarts joins its groups again.

use std::sync::Arc;
use std::time::Duration;

use control::metrics::{Metric, gauge, number};
use control::server::{BoxFuture, Commands, Layer};
use control::{GroupInfo, ListGroups, NodeStatus};
use groups::Groups;
use netkernel::{Dispatch, ServerName};

use super::Base;

pub(crate) struct GroupLayer {
    groups: Groups,
    server: ServerName,
    inbox: Arc<dyn Dispatch>,
}

impl GroupLayer {
    pub(super) fn new(base: &Base) -> Self {
        let groups = base.groups.clone();
        Self { server: groups::server_name(), inbox: groups.dispatch(), groups }
    }

    fn list(&self) -> Vec<GroupInfo> {
        let info = |group: groups::GroupInfo| {
            let members = group.members.into_iter().map(|(node, members)| (node.into(), members as u64));
            GroupInfo::new(group.name, members.collect())
        };
        self.groups.list().into_iter().map(info).collect()
    }
}

impl Layer for GroupLayer {
    fn status<'a>(&'a self, _status: &'a mut NodeStatus) -> BoxFuture<'a, ()> {
        Box::pin(async {})
    }

    fn stop(&self, _within: Duration) -> BoxFuture<'_, bool> {
        Box::pin(async {
            self.groups.shutdown().await;
            true
        })
    }

    fn dispatch(&self, server: &ServerName) -> Option<Arc<dyn Dispatch>> {
        (*server == self.server).then(|| Arc::clone(&self.inbox))
    }

    fn metrics(&self) -> Vec<Metric> {
        let groups = &self.groups;
        vec![
            gauge(
                "group_members",
                "Group memberships of the node's gen_servers",
                number(groups.members_here()),
            ),
            gauge(
                "group_members_known",
                "Group memberships on the node and all connected nodes",
                number(groups.members_everywhere()),
            ),
        ]
    }

    fn register(self: Arc<Self>, commands: &mut Commands) {
        commands.add(&self, |layer, _: ListGroups| async move { Ok(layer.list()) });
    }
}
