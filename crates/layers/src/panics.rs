//! The panics of all layers' tasks, as findings.

use control::server::{BoxFuture, Layer};
use control::{Finding, NodeStatus, Severity};
use netkernel::Net;
use netkernel::host::Panics;

use super::Base;

pub(crate) struct PanicReport(Panics);

impl PanicReport {
    pub(super) fn new(base: &Base) -> Self {
        Self(base.kernel.panics())
    }
}

impl Layer for PanicReport {
    fn status<'a>(&'a self, status: &'a mut NodeStatus) -> BoxFuture<'a, ()> {
        if let Some(part) = self.0.failure() {
            let problem = "has lost a task to a panic, and cannot recover";
            let advice = "restart the node, and report the panic in its log";
            status.findings.push(Finding::new(
                "task-failed",
                Severity::NotReady,
                part,
                problem.into(),
                advice,
            ));
        }
        for (part, count) in self.0.survived() {
            let (severity, problem) = match count {
                1 => (Severity::Warning, "has panicked in the last hour"),
                _ => (Severity::Fault, "has panicked repeatedly, also in the last hour"),
            };
            let advice = "the node continues by itself; its log has the cause";
            status.findings.push(Finding::new("task-panicked", severity, part, problem.into(), advice));
        }
        Box::pin(async {})
    }
}
