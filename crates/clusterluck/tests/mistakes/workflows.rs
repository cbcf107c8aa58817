use clusterluck::durable::DurableCall;
use clusterluck::workflow::{Failure, Kind, Workflow};

async fn awaited_call(wf: Workflow, take: DurableCall<()>, give: DurableCall<()>) {
    wf.atomically("move", (take.await, give)); //~ cannot be part of a transaction
}

async fn no_result(wf: Workflow) {
    wf.step("count", |_| async { 7 }).await; //~ Result<_, Failure>
}

async fn no_future(wf: Workflow) {
    wf.step("count", |_| Ok::<u8, Failure>(7)).await; //~ is not a future
}

struct Receipt;

async fn not_stored(wf: Workflow) {
    wf.step("pay", |_| async { Ok(Receipt) }).await; //~ Serialize
}

async fn moved_by_its_first_attempt(wf: Workflow, name: String) {
    wf.step("greet", |_| async move { Ok(name) }).await; //~ cannot move out of `name`
}

async fn shared(wf: Workflow, _: ()) -> Result<u8, Failure> {
    let number = std::rc::Rc::new(7);
    wf.receive(clusterluck::workflow::names::Signal::<()>::named("go")).await.map(|()| *number)
}

fn not_send() {
    Kind::new(shared); //~ cannot be sent between threads
}
