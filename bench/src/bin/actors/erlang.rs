//! Erlang's gen_server, in a process of its own that is asked for one figure at a time.

use std::env;
use std::path::PathBuf;
use std::process::Command;
use std::sync::LazyLock;

use testkit::Process;

pub(crate) struct Erlang(Process);

impl Erlang {
    /// Compiles the Erlang half and starts it. `None` where Erlang is not installed.
    pub(crate) fn start() -> Option<Self> {
        Self::start_with(&["+S", "2:2"])
    }

    /// A node on the loopback interface, which starts a second one with as many schedulers for each figure.
    pub(crate) fn distributed(schedulers: usize) -> Option<Self> {
        let name = format!("actors{}-{schedulers}@127.0.0.1", std::process::id());
        let count = schedulers.to_string();
        Self::start_with(&["+S", &count, "-name", &name, "-kernel", "inet_dist_use_interface", "{127,0,0,1}"])
    }

    fn start_with(flags: &[&str]) -> Option<Self> {
        // Compiling again would delete the module while another emulator loads it.
        static COMPILED: LazyLock<Option<PathBuf>> = LazyLock::new(compile);
        let folder = COMPILED.as_ref()?;
        let mut command = Command::new("erl");
        command.env("ERL_EPMD_ADDRESS", "127.0.0.1").args(flags);
        command.args(["-noshell", "-pa"]).arg(folder).args(["-run", "actors", "main"]);
        Process::spawn(&mut command).ok().map(Self)
    }

    pub(crate) fn one_caller(&mut self) -> f64 {
        self.ask("one_caller")
    }

    pub(crate) fn many_callers(&mut self) -> f64 {
        self.ask("many_callers")
    }

    pub(crate) fn casts(&mut self) -> f64 {
        self.ask("casts")
    }

    pub(crate) fn lives(&mut self) -> f64 {
        self.ask("lives")
    }

    pub(crate) fn ask(&mut self, what: &str) -> f64 {
        let figure = self.0.send(what).and_then(|()| self.0.line()).expect("Erlang runs");
        figure.trim().parse().expect("a figure")
    }
}

/// Returns the folder of the compiled module.
fn compile() -> Option<PathBuf> {
    let source = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("src/bin/actors/actors.erl");
    let folder = env::temp_dir().join(format!("bench-actors-{}", std::process::id()));
    std::fs::create_dir_all(&folder).expect("a folder for what Erlang compiles");
    let compiled = Command::new("erlc").arg("-o").arg(&folder).arg(source).status().ok()?;
    assert!(compiled.success(), "the Erlang half does not compile");
    Some(folder)
}
