//! The workflow of one upload. It runs on the nodes, which know only the names and types of its tasks.

use std::time::{Duration, SystemTime};

use clusterluck::app::prelude::*;
use clusterluck::workflow::names::{Task, View, ViewIndex};
use rust_decimal::Decimal;
use schemars::JsonSchema;

use crate::tenant::{TENANTS, TenantMethods};

/// Its keys are `<tenant>/<id>`.
pub(crate) const UPLOADS: Flow<Upload, Verdict> = Flow::named("uploads");
pub(crate) const OVERVIEW: View<Overview> = UPLOADS.view();
pub(crate) const BY_START: ViewIndex<Overview, (String, SystemTime)> =
    OVERVIEW.index("by_start", |overview, run| vec![(overview.tenant.clone(), run.started)]);
pub(crate) const APPROVAL: Signal<bool> = Signal::named("approval");
pub(crate) const ENCODE: Task<Video, Encoded> = Task::named("encode");
pub(crate) const TRANSCRIBE: Task<Video, Transcript> = Task::named("transcribe");

#[derive(Serialize, Deserialize, JsonSchema)]
pub(crate) struct Upload {
    minutes: Decimal,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub(crate) struct Overview {
    tenant: String,
    minutes: Decimal,
    stage: String,
}

/// It names the files in `media/<tenant>/<id>`. Their contents never pass through the nodes.
#[derive(Serialize, Deserialize, JsonSchema)]
pub(crate) struct Video {
    pub(crate) tenant: String,
    pub(crate) id: String,
    pub(crate) minutes: Decimal,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub(crate) struct Encoded {
    pub(crate) frames: u64,
    pub(crate) bytes: u64,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub(crate) struct Transcript {
    captions: Vec<Caption>,
    cost: Decimal,
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct Caption {
    second: u32,
    text: String,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub(crate) enum Verdict {
    Published { encoded: Encoded, transcript: Transcript },
    Rejected,
    Expired,
    OverQuota,
    Invalid,
}

/// An upload that fails or is cancelled gets its minutes back, after its worker has stopped.
pub(crate) async fn upload(wf: Workflow, upload: Upload) -> Result<Verdict, Failure> {
    let Some(video) = video_of(wf.key(), &upload) else { return Ok(Verdict::Invalid) };
    show(&wf, &video, "reserving");
    let tenant = wf.get(TENANTS).key(&video.tenant);
    let fits = wf.call("reserve", tenant.reserve(video.minutes)).await?;
    if !fits {
        show(&wf, &video, "over quota");
        return Ok(Verdict::OverQuota);
    }
    let saga = wf.saga();
    saga.undo(wf.call("release", tenant.release(video.minutes))).reverses("reserve");
    saga.run(process(&wf, &video)).await
}

async fn process(wf: &Workflow, video: &Video) -> Result<Verdict, Failure> {
    show(wf, video, "encoding");
    let encoded = wf.task("encode", ENCODE, video).tenant(&video.tenant).timeout(HOUR).await?;

    show(wf, video, "transcribing");
    let transcript = wf.task("transcribe", TRANSCRIBE, video).tenant(&video.tenant).timeout(HOUR).await?;

    show(wf, video, "review");
    let approval = wf.timeout("review deadline", 72 * HOUR, wf.receive(APPROVAL)).await;

    let (stage, verdict) = match approval {
        Ok(true) => ("published", Verdict::Published { encoded, transcript }),
        Ok(false) => ("rejected", Verdict::Rejected),
        Err(failure) if failure.is_timeout() => ("expired", Verdict::Expired),
        Err(failure) => return Err(failure),
    };
    show(wf, video, stage);
    Ok(verdict)
}

/// The tenant comes from the key, because only that is authorized. The workers make paths of both names.
fn video_of(key: &str, upload: &Upload) -> Option<Video> {
    let (tenant, id) = key.split_once('/')?;
    let is_plain = |name: &str| {
        !name.is_empty() && name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '-')
    };
    let is_valid =
        is_plain(tenant) && is_plain(id) && upload.minutes > Decimal::ZERO && upload.minutes.scale() <= 2;
    is_valid.then(|| Video { tenant: tenant.to_owned(), id: id.to_owned(), minutes: upload.minutes })
}

/// With this view its tenant's list has an upload from its start.
pub(crate) fn received(key: &str, upload: &Upload) -> Overview {
    let (tenant, _) = key.split_once('/').unwrap_or_default();
    Overview { tenant: tenant.to_owned(), minutes: upload.minutes, stage: "received".to_owned() }
}

fn show(wf: &Workflow, video: &Video, stage: &str) {
    wf.set_view(
        OVERVIEW,
        &Overview { tenant: video.tenant.clone(), minutes: video.minutes, stage: stage.to_owned() },
    );
}

const HOUR: Duration = Duration::from_secs(3_600);
