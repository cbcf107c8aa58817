use clusterluck::workflow::{Failure, Workflow};

async fn borrowing(wf: Workflow, name: String) -> Result<usize, Failure> {
    wf.step("count", |_| async { Ok(name.len()) }).await
}
