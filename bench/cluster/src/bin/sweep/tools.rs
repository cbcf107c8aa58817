//! The callers that are other programs: the command line, and Python.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex};

use clusterluck::workflow::Status;
use clusterluck_bench_cluster::Failure;
use clusterluck_bench_cluster::load::{self, Call, Until};
use testkit::Process;
use tokio::task::block_in_place;

use crate::calls::done;
use crate::collections::all;
use crate::meter::{Case, Meter};
use crate::program::CHILD;
use crate::values::{Recipe, Shape, key, new_key};

pub async fn command_line(meter: &Meter, binary: PathBuf) -> Result<(), Failure> {
    let connection = meter.nodes.command_line(&binary.to_string_lossy())?;
    let options: Arc<[_]> = connection.get_args().map(ToOwned::to_owned).collect();
    let run = move |words: Vec<String>| {
        let mut command = Command::new(&binary);
        command.args(&*options).args(words);
        async move { Ok(block_in_place(|| testkit::output(&mut command)).map(drop)?) }
    };
    let words = |words: &[&str]| Vec::from_iter(words.iter().map(ToString::to_string));

    if meter.wants("cli-import") || meter.wants("cli-export") {
        let folder = tempfile::tempdir()?;
        let inputs = ["even.jsonl", "odd.jsonl"].map(|name| folder.path().join(name));
        inputs.iter().try_for_each(|input| write_states(input))?;
        let importing = run.clone();
        // Each replaces the states of the last with others.
        let import = move |Call { number, .. }| {
            importing(words(&[
                "durable",
                "import",
                "imported",
                &inputs[number % 2].to_string_lossy(),
                "--replace",
            ]))
        };
        import(Call { caller: 0, number: 1 }).await?;
        meter.measure(Case::new("cli-import").floor("write/rich/1k").units(STATES), import).await?;
        let (exporting, output) = (run.clone(), folder.path().to_owned());
        let export = move |call: Call| {
            let file = output.join(format!("{}.jsonl", call.number));
            exporting(words(&["durable", "export", "imported", "--to", &file.to_string_lossy()]))
        };
        meter.measure(Case::new("cli-export").floor("serde/rich/1k").units(STATES), export).await?;
    }

    if meter.wants("runs-list") || meter.wants("cli-list") {
        let runs = meter.client.get(CHILD);
        let started = runs.clone();
        let start = move |call: Call| done(started.key(new_key()).execute(&call.number));
        load::run(128, Until::Calls(2 * RUNS), start).await?;
        let list = move |_| {
            let mut list = runs.list(Status::Completed);
            all(async move { list.take(RUNS).await.map(|runs| runs.len()) }, RUNS)
        };
        meter.measure(Case::new("runs-list").units(RUNS), list).await?;
        let list = move |_| run(words(&["workflow", "list", "child", "-n", &RUNS.to_string()]));
        meter.measure(Case::new("cli-list").floor("runs-list").units(RUNS), list).await?;
    }
    Ok(())
}

fn write_states(path: &Path) -> Result<(), Failure> {
    let mut file = BufWriter::new(File::create(path)?);
    for number in 0..STATES {
        let document = Recipe { shape: Shape::Rich, bytes: 1_000 }.next();
        writeln!(file, "{}", serde_json::json!({"key": key(number), "count": 1, "document": document}))?;
    }
    Ok(file.flush()?)
}

pub async fn python(meter: &Meter, interpreter: &Path) -> Result<(), Failure> {
    let mut command = Command::new(interpreter);
    command.args(["-c", include_str!("../../../peers/sweep_caller.py"), &meter.nodes.addresses()[0]]);
    let caller = Arc::new(Mutex::new(Process::spawn(command.arg(meter.nodes.cookie()))?));
    let cpu = || caller.lock().expect("nothing panics").cpu();
    for bytes in [1_000, 100_000] {
        let recipe = Recipe { shape: Shape::Rich, bytes };
        for work in ["argument", "reply"] {
            let caller = Arc::clone(&caller);
            let call = move |_| {
                let caller = &mut *caller.lock().expect("nothing panics");
                let answer = caller
                    .send(&format!("{work} {bytes} {CALLS}"))
                    .and_then(|()| block_in_place(|| caller.line()));
                std::future::ready(answer.map_err(Failure::from))
            };
            let floor = format!("{work}/{}", recipe.name());
            meter
                .measure_with(Case::new(format!("python-{floor}")).floor(floor).units(CALLS), cpu, call)
                .await?;
        }
    }
    Ok(())
}

const STATES: usize = 5_000;
const RUNS: usize = 1_000;
/// The concurrent calls from Python.
const CALLS: usize = 16;
