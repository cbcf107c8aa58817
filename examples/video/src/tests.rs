//! Unit tests of the workflow. They need no worker and no file.

use std::time::Duration;

use clusterluck::workflow::Status;
use serde_json::{from_value, json};

use crate::tenant::{TENANTS, TenantMethods};
use crate::upload::{Encoded, Transcript, UPLOADS, Upload, Verdict};
use crate::{Error, app};

const HOUR: Duration = Duration::from_secs(3_600);

#[tokio::test]
async fn a_review_expires() -> Result<(), Error> {
    let upload: Upload = from_value(json!({ "minutes": "1" }))?;
    let transcript: Transcript = from_value(json!({ "captions": [], "cost": "0.01" }))?;
    let test = app()
        .test()
        .mock_step(UPLOADS, "encode", Ok(Encoded { frames: 1_500, bytes: 9_000 }))
        .mock_step(UPLOADS, "transcribe", Ok(transcript))
        .start()
        .await?;
    test.get(TENANTS).key("acme").set_quota(10).await?;
    let run = test.get(UPLOADS).key("acme/intro");
    run.start(&upload).await?;

    test.skip(71 * HOUR).await;
    assert_eq!(run.describe().await?.status, Status::Waiting);

    test.skip(2 * HOUR).await;
    assert!(matches!(run.result().await?, Verdict::Expired));
    Ok(())
}
