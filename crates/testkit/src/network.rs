//! Hosts in network namespaces, joined by a router. It needs Linux, iproute2 and the right to create namespaces.

use std::io::Write;
use std::process::Command;

use anyhow::{Context, Result};
use serde_json::Value;

use crate::output;

/// Numbered hosts. Dropping it deletes their namespaces.
#[derive(Debug)]
pub struct Network {
    name: String,
    hosts: usize,
}

/// The IP address of a host.
pub fn address(host: usize) -> String {
    format!("10.77.{host}.2")
}

impl Network {
    /// Creates the namespaces. The name must be unique within this process.
    pub fn new(name: &str, hosts: usize) -> Result<Self> {
        let network = Self { name: format!("cl{}{name}", std::process::id()), hosts };
        let router = network.router();
        ip(None, network.namespaces().map(|namespace| format!("netns add {namespace}")))?;
        let links = (0..hosts).flat_map(|at| {
            [
                format!("link add v{at} type veth peer name eth0 netns {}", network.host(at)),
                format!("addr add 10.77.{at}.1/24 dev v{at}"),
                format!("link set v{at} up"),
            ]
        });
        ip(Some(&router), links)?;
        for at in 0..hosts {
            let (own, route) = (address(at), format!("route add default via 10.77.{at}.1"));
            let lines =
                [&format!("addr add {own}/24 dev eth0"), "link set lo up", "link set eth0 up", &route];
            ip(Some(&network.host(at)), lines.map(String::from))?;
        }
        output(Command::new("ip").args([
            "netns",
            "exec",
            &router,
            "sysctl",
            "-qw",
            "net.ipv4.ip_forward=1",
        ]))?;
        Ok(network)
    }

    /// A command that runs the program of its next argument on a host.
    pub fn command(&self, host: usize) -> Command {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.host(host)]);
        command
    }

    /// Makes the router drop all packets from these hosts to those, or forward them again.
    pub fn pass(&self, from: &[usize], to: &[usize], passes: bool) -> Result<()> {
        ip(Some(&self.router()), rules(from, to, passes))
    }

    /// Like [`pass`](Self::pass), in both directions.
    pub fn pass_both(&self, some: &[usize], others: &[usize], passes: bool) -> Result<()> {
        ip(Some(&self.router()), rules(some, others, passes).chain(rules(others, some, passes)))
    }

    /// Limits a host's link in both directions, to a rate in the syntax of `tc`.
    pub fn slow_down(&self, host: usize, rate: &str) -> Result<()> {
        for (namespace, device) in [(self.router(), format!("v{host}")), (self.host(host), "eth0".to_owned())]
        {
            tc(&format!(
                "-n {namespace} qdisc add dev {device} root tbf rate {rate} burst 16kb latency 300ms"
            ))?;
        }
        Ok(())
    }

    /// How many packets towards a slow host have had to wait.
    pub fn delayed_packets(&self, host: usize) -> Result<u64> {
        let queues = tc(&format!("-n {} -s -j qdisc show dev v{host}", self.router()))?;
        serde_json::from_str::<Value>(&queues)?[0]["overlimits"].as_u64().context("the link has no limit")
    }

    /// Moves this thread and its future children to a host. With `None` they move to the router, which reaches every host.
    #[cfg(target_os = "linux")]
    pub fn enter(&self, host: Option<usize>) -> Result<()> {
        use std::os::fd::AsFd;

        use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

        let name = host.map_or_else(|| self.router(), |host| self.host(host));
        let namespace = std::fs::File::open(format!("/var/run/netns/{name}"))?;
        Ok(move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?)
    }

    fn namespaces(&self) -> impl Iterator<Item = String> {
        [self.router()].into_iter().chain((0..self.hosts).map(|at| self.host(at)))
    }

    fn router(&self) -> String {
        format!("{}r", self.name)
    }

    fn host(&self, at: usize) -> String {
        format!("{}h{at}", self.name)
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        // It fails at the first namespace that was never created.
        let _deleted = ip(None, self.namespaces().map(|namespace| format!("netns del {namespace}")));
    }
}

fn rules(from: &[usize], to: &[usize], passes: bool) -> impl Iterator<Item = String> {
    let verb = if passes { "del" } else { "add" };
    let pairs = from.iter().flat_map(move |from| to.iter().map(|to| (address(*from), address(*to))));
    pairs.map(move |(from, to)| format!("rule {verb} from {from} to {to} blackhole"))
}

/// Runs the lines in one process. They must fit into a pipe's buffer.
fn ip(namespace: Option<&str>, lines: impl IntoIterator<Item = String>) -> Result<()> {
    let (batch, mut writer) = std::io::pipe()?;
    lines.into_iter().try_for_each(move |line| writeln!(writer, "{line}"))?;
    let within = namespace.into_iter().flat_map(|namespace| ["-n", namespace]);
    output(Command::new("ip").args(within).args(["-batch", "-"]).stdin(batch)).map(drop)
}

fn tc(arguments: &str) -> Result<String> {
    output(Command::new("tc").args(arguments.split(' ')))
}
