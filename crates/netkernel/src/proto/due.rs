//! The receiving side of flow control: credit that has yet to be returned.

use std::collections::BTreeMap;

use netcore::ServerName;

use super::credit::{Grant, Load, WINDOW};

/// Credit that the sender has not been given back yet, for each server.
#[derive(Debug, Default)]
pub(crate) struct Due {
    taken: BTreeMap<ServerName, Taken>,
    /// The servers whose credit is worth a frame.
    ready: Vec<ServerName>,
}

/// The credit due for one server.
#[derive(Debug, Default)]
struct Taken {
    load: Load,
    refused: u64,
}

impl Taken {
    /// A quarter of the window keeps credit frames rare without stalling the sender. Rejections are reported immediately.
    fn is_ready(&self) -> bool {
        let Load { messages, bytes } = self.load;
        self.refused > 0 || messages >= WINDOW.messages / 4 || bytes >= WINDOW.bytes / 4
    }
}

impl Due {
    /// A server consumed casts, and permanently rejected some of them.
    pub(crate) fn took(&mut self, server: &ServerName, casts: Load, refused: u64) {
        let Some(taken) = self.taken.get_mut(server) else {
            self.taken.insert(server.clone(), Taken::default());
            return self.took(server, casts, refused);
        };
        let was_ready = taken.is_ready();
        taken.load.add(casts);
        taken.refused += refused;
        if !was_ready && taken.is_ready() {
            self.ready.push(server.clone());
        }
    }

    /// The grants that are worth a frame now; all of them when they are for many servers.
    pub(crate) fn grants(&mut self) -> Vec<Grant> {
        let grant = |(server, Taken { load, refused })| Grant { server, load, refused };
        if self.taken.len() > SERVERS_MAX {
            self.ready.clear();
            return std::mem::take(&mut self.taken).into_iter().map(grant).collect();
        }
        let taken = &mut self.taken;
        self.ready.drain(..).filter_map(|server| taken.remove_entry(&server)).map(grant).collect()
    }
}

/// Grants that wait to be sent: one for each server, however often more is added to it.
#[derive(Debug, Default)]
pub(crate) struct Grants(BTreeMap<ServerName, (Load, u64)>);

impl Grants {
    pub(crate) fn add(&mut self, grant: Grant) {
        let (load, refused) = self.0.entry(grant.server).or_default();
        load.add(grant.load);
        *refused = refused.saturating_add(grant.refused);
    }

    pub(crate) fn take(&mut self) -> impl Iterator<Item = Grant> + use<> {
        let grants = std::mem::take(&mut self.0).into_iter();
        grants.map(|(server, (load, refused))| Grant { server, load, refused })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }
}

/// Servers whose credit may be due at once.
const SERVERS_MAX: usize = 1_024;

#[cfg(test)]
mod tests {
    use super::*;

    fn server(name: &str) -> ServerName {
        ServerName::new(name).unwrap()
    }

    #[test]
    fn a_quarter_of_the_window_or_a_refusal_is_worth_a_frame() {
        let (mut due, a, b, c) = (Due::default(), server("a"), server("b"), server("c"));
        for _ in 0..WINDOW.messages / 4 - 1 {
            due.took(&a, Load::cast(1), 0);
        }
        assert!(due.grants().is_empty());
        due.took(&a, Load::cast(1), 0);
        due.took(&b, Load::cast(1), 1);
        due.took(&c, Load::cast(1), 0);
        let granted: Vec<_> = due
            .grants()
            .into_iter()
            .map(|grant| (grant.server, grant.load.messages, grant.refused))
            .collect();
        assert_eq!(granted, [(a, WINDOW.messages / 4, 0), (b, 1, 1)]);
        assert_eq!(due.taken.keys().collect::<Vec<_>>(), [&c]);
    }

    #[test]
    fn credit_of_many_servers_is_not_kept_back() {
        let mut due = Due::default();
        for number in 0..=SERVERS_MAX {
            due.took(&server(&format!("server {number}")), Load::cast(1), 0);
        }
        assert_eq!(due.grants().len(), SERVERS_MAX + 1);
        assert!(due.taken.is_empty());
    }

    #[test]
    fn grants_for_one_server_wait_as_one() {
        let mut grants = Grants::default();
        for refused in [0, 1, 2] {
            grants.add(Grant { server: server("a"), load: Load::cast(10), refused });
            grants.add(Grant { server: server("b"), load: Load::cast(1), refused: 0 });
        }
        assert_eq!(grants.len(), 2);
        let told: Vec<_> =
            grants.take().map(|grant| (grant.server, grant.load.bytes, grant.refused)).collect();
        assert_eq!(told, [(server("a"), 30, 3), (server("b"), 3, 0)]);
        assert!(grants.is_empty());
    }
}
