//! The workflow of one upload. It runs on the nodes, which know only the names and types of its tasks.

use std::time::Duration;

use clusterluck::app::prelude::*;
use clusterluck::worker::Task;
use rust_decimal::Decimal;

use crate::tenant::{TENANTS, TenantMethods};

pub(crate) const UPLOADS: Flow<Video, Verdict> = Flow::named("uploads");
pub(crate) const APPROVAL: Signal<bool> = Signal::named("approval");
pub(crate) const ENCODE: Task<Video, Encoded> = Task::named("encode");
pub(crate) const TRANSCRIBE: Task<Video, Transcript> = Task::named("transcribe");

/// It names the files in `media/<tenant>/<id>`. Their contents never pass through the nodes.
#[derive(Serialize, Deserialize)]
pub(crate) struct Video {
    pub(crate) tenant: String,
    pub(crate) id: String,
    pub(crate) minutes: Decimal,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Encoded {
    pub(crate) frames: u64,
    pub(crate) bytes: u64,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Transcript {
    captions: Vec<Caption>,
    cost: Decimal,
}

#[derive(Serialize, Deserialize)]
struct Caption {
    second: u32,
    text: String,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Verdict {
    Published { encoded: Encoded, transcript: Transcript },
    Rejected,
    Expired,
    OverQuota,
}

/// An upload that fails or is cancelled gets its minutes back, after its worker has stopped.
pub(crate) async fn upload(wf: Workflow, video: Video) -> Result<Verdict, Failure> {
    let tenant = wf.get(TENANTS).key(&video.tenant);
    let fits = wf.call("reserve", tenant.reserve(video.minutes)).await?;
    if !fits {
        return Ok(Verdict::OverQuota);
    }
    let saga = wf.saga();
    saga.undo(wf.call("release", tenant.release(video.minutes))).reverses("reserve");
    saga.run(process(&wf, &video)).await
}

async fn process(wf: &Workflow, video: &Video) -> Result<Verdict, Failure> {
    wf.set_label("encoding");
    let encoded = wf.task("encode", ENCODE, video).tenant(&video.tenant).timeout(HOUR).await?;

    wf.set_label("transcribing");
    let transcript = wf.task("transcribe", TRANSCRIBE, video).tenant(&video.tenant).timeout(HOUR).await?;

    wf.set_label("review");
    let approval = wf.timeout("review deadline", 72 * HOUR, wf.receive(APPROVAL)).await;
    wf.set_label("");
    match approval {
        Ok(true) => Ok(Verdict::Published { encoded, transcript }),
        Ok(false) => Ok(Verdict::Rejected),
        Err(failure) if failure.is_timeout() => Ok(Verdict::Expired),
        Err(failure) => Err(failure),
    }
}

const HOUR: Duration = Duration::from_secs(3_600);
