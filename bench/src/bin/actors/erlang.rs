//! Erlang's gen_server, in a process of its own that is asked for one figure at a time.

use std::env;
use std::path::PathBuf;
use std::process::Command;

use testkit::Process;

pub(crate) struct Erlang(Process);

impl Erlang {
    /// Compiles the Erlang half and starts it. `None` where Erlang is not installed.
    pub(crate) fn start() -> Option<Self> {
        let source = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("src/bin/actors/actors.erl");
        let folder = env::temp_dir().join(format!("bench-actors-{}", std::process::id()));
        std::fs::create_dir_all(&folder).expect("a folder for what Erlang compiles");
        let compiled = Command::new("erlc").arg("-o").arg(&folder).arg(source).status().ok()?;
        assert!(compiled.success(), "the Erlang half does not compile");
        let mut command = Command::new("erl");
        command.args(["+S", "2:2", "-noshell", "-pa"]).arg(&folder).args(["-run", "actors", "main"]);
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

    fn ask(&mut self, what: &str) -> f64 {
        let figure = self.0.send(what).and_then(|()| self.0.line()).expect("Erlang runs");
        figure.trim().parse().expect("a figure")
    }
}
