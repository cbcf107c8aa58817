//! Near misses of a location.

use crate::{Archive, ArchiveError, Settings};

#[test]
fn a_near_miss_is_refused_as_text_and_as_a_path() {
    let unexpanded = [
        "~",
        "~/secret",
        "~me/secret",
        "$HOME/secret",
        "/mnt/${APP}/secret",
        "%TEMP%/secret",
        "s3://secret/$APP",
    ];
    let buckets = [
        "S3://secret",
        "s3:/secret",
        "S3:secret",
        "s3//secret",
        "s3;//secret",
        "s3a://secret",
        "arn:aws:s3:::secret",
    ];
    let hosts =
        ["host:/secret", "me@host:secret", "//host/secret", "file:/secret", "secret.s3.amazonaws.com/a"];
    let surrounded = [
        "'/secret'",
        "\"/secret?keep=1d\"",
        " /secret",
        "/secret ",
        "/secret # a",
        "=/secret",
        "s3://a/secret ",
    ];
    let options = [
        "/secret&keep=30d",
        "/secret keep=30d",
        "/secret/KEEP=30d",
        "/secret ?keep=30d",
        "s3://a/secret&keep=30d",
    ];
    let others = ["", "off", "true", "None", "/secret,/other"];
    for text in [&unexpanded[..], &buckets, &hosts, &surrounded, &options, &others].concat() {
        let parsed = text.parse::<Archive>().expect_err(text);
        let archive = Archive::folder(text);
        let checked = Settings::default().archive(archive.clone()).check().expect_err(text);
        assert!(!format!("{parsed} {checked} {archive:?}").contains("secret"), "{text}");
    }
}

#[test]
fn an_unusual_folder_is_accepted() {
    for text in [
        "backups",
        "../backups",
        "./~/a",
        "./s3/a",
        "/mnt/s3/a",
        "/mnt/My Backups/",
        "/mnt/09:30",
        "/mnt/upkeep=1",
        "büro",
    ] {
        assert_eq!(text.parse::<Archive>().expect(text).to_string(), text);
    }
}

#[test]
fn an_archive_under_a_near_miss_stays_reachable() {
    for prefix in ["shop&keep=30d", "$APP", "shop'"] {
        let error = super::bucket_path(&format!("acme/{prefix}")).unwrap_err();
        assert!(error.contains("s3://bucket/./prefix"), "{error}");
        assert_eq!(super::bucket_path(&format!("acme/./{prefix}")), Ok(format!("acme/{prefix}")));
    }
}

#[tokio::test]
async fn a_reader_of_a_near_miss_gets_the_mistake() {
    assert!(matches!(Archive::folder("~/backups").history().await, Err(ArchiveError::Setting { .. })));
}
