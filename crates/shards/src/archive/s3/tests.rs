//! The answers of S3 providers, from a scripted server on the loopback interface.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::mpsc::{Receiver, sync_channel};

use super::Bucket;
use crate::Archive;

/// Instead of an answer, the server closes the connection.
const CLOSED: (u16, &str) = (0, "");

/// The server gives these answers in turn, and then closes its port. The receiver gets the head of each request.
fn bucket(answers: &[(u16, &str)]) -> (Archive, Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    let (heads, received) = sync_channel(answers.len());
    let answers = Vec::from_iter(answers.iter().map(|(status, body)| {
        if (*status, *body) == CLOSED {
            return String::new();
        }
        format!(
            "HTTP/1.1 {status} X\r\nETag: 0\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        )
    }));
    let serve = move || {
        for answer in answers {
            let mut client = BufReader::new(listener.accept().unwrap().0);
            let lines = client.by_ref().lines().map(Result::unwrap);
            let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
            let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            client.read_exact(&mut vec![0; length.unwrap_or(0)]).unwrap();
            drop(heads.send(head.join("\n")));
            client.get_mut().write_all(answer.as_bytes()).unwrap();
        }
    };
    std::thread::spawn(serve);
    let variables = [
        ("AWS_ENDPOINT", endpoint.as_str()),
        ("AWS_ALLOW_HTTP", "true"),
        ("AWS_ACCESS_KEY_ID", "dummy"),
        ("AWS_SECRET_ACCESS_KEY", "dummy"),
    ];
    let variables = variables.into_iter().map(|(name, value)| (name.into(), value.into()));
    (Archive::new("bucket", Bucket::new("bucket/shop", variables).unwrap()), received)
}

fn error(code: &str) -> String {
    format!("<Error><Code>{code}</Code><Message>hunter2</Message></Error>")
}

#[tokio::test]
async fn a_bucket_with_object_lock_gets_checksums() {
    let (archive, heads) = bucket(&[(400, &error("InvalidRequest")), (200, ""), (200, "")]);
    for name in ["first", "second"] {
        archive.put(name, "rows".into()).await.unwrap();
    }
    assert_eq!(
        Vec::from_iter(heads.try_iter().map(|head| head.contains("x-amz-checksum-"))),
        [false, true, true]
    );
}

#[tokio::test]
async fn an_upload_that_a_lock_refuses_succeeds_if_the_object_is_there() {
    for (status, code) in [(403, "RetentionPolicyNotMet"), (409, "ObjectLockedByBucketPolicy")] {
        let refusal = error(code);
        let upload = async |stored| {
            let (archive, _) = bucket(&[(status, &refusal), (status, &refusal), stored]);
            archive.patient().put("a", "rows".into()).await
        };
        upload((200, "rows")).await.unwrap();
        for stored in [(200, "other rows"), (404, "")] {
            let text = upload(stored).await.unwrap_err().to_string();
            assert!(text.contains("locked") && text.contains(code), "{text}");
        }
    }
}

#[tokio::test]
async fn a_lock_is_noticed_although_the_bucket_closes_connections() {
    // The client retries three times by itself.
    let refusal = error("RetentionPolicyNotMet");
    let (archive, _) = bucket(&[CLOSED, CLOSED, CLOSED, CLOSED, (403, &refusal), (200, "rows")]);
    archive.put("a", "rows".into()).await.unwrap();
}

#[tokio::test]
async fn a_bucket_without_bulk_delete_gets_single_requests() {
    for status in [400, 404, 405] {
        let (archive, heads) = bucket(&[(status, ""), (204, ""), (404, &error("NoSuchKey"))]);
        for name in ["first", "missing"] {
            archive.delete_all(&[name.to_owned()]).await.unwrap();
        }
        assert_eq!(
            Vec::from_iter(heads.try_iter().map(|head| head.starts_with("DELETE"))),
            [false, true, true]
        );
    }
}

#[tokio::test]
async fn a_refused_deletion_names_the_permission_and_object_lock() {
    let locked = "<DeleteResult><Error><Key>shop/a</Key><Code>AccessDenied</Code><Message>no</Message></Error></DeleteResult>";
    for (status, code, cause) in
        [(403, "AccessDenied", "s3:DeleteObject"), (409, "ObjectLockedByBucketPolicy", "locked")]
    {
        let (archive, _) = bucket(&[(200, locked), (status, &error(code))]);
        let text = archive.delete_all(&["a".to_owned()]).await.unwrap_err().to_string();
        assert!(text.contains(cause) && text.contains("Object Lock"), "{text}");
    }
}

#[tokio::test]
async fn a_permanent_error_is_not_retried_and_has_its_remedy() {
    // A refusal may mean that the object is missing, so a listing follows it.
    for (status, code, remedy, requests) in [
        (403, "SignatureDoesNotMatch", "AWS_SECRET_ACCESS_KEY", 2),
        (404, "NoSuchBucket", "create it", 1),
        (301, "PermanentRedirect", "set AWS_REGION", 1),
        (403, "RequestTimeTooSkewed", "clock", 2),
        (400, "ExpiredToken", "AWS_SESSION_TOKEN", 2),
    ] {
        let (archive, heads) = bucket(&[(status, error(code).as_str()); 3]);
        let text = archive.patient().get("a").await.unwrap_err().to_string();
        assert!(text.contains(remedy) && !text.contains("hunter2"), "{text}");
        assert_eq!(heads.try_iter().count(), requests, "{code}");
    }
}

#[tokio::test]
async fn a_reader_outlasts_a_slowdown_and_a_closed_port_is_named() {
    let slow_down = error("SlowDown");
    let (archive, _) = bucket(&[&[(503, slow_down.as_str()); 5][..], &[(200, "rows")]].concat());
    assert_eq!(archive.patient().get("a").await.unwrap().unwrap(), "rows");
    let text = archive.list_top().await.unwrap_err().to_string();
    assert!(["127.0.0.1", "refused", "AWS_ENDPOINT"].iter().all(|part| text.contains(part)), "{text}");
}

#[tokio::test]
async fn a_listing_continues_after_an_empty_page() {
    let page = |contents| {
        format!(
            "<ListBucketResult>{contents}<NextContinuationToken>next</NextContinuationToken></ListBucketResult>"
        )
    };
    let object = "<Contents><Key>shop/group/b</Key><Size>1</Size><LastModified>2024-01-01T00:00:00Z</LastModified></Contents>";
    let (archive, heads) = bucket(&[(200, &page("")), (200, &page(object))]);
    let listed = archive.list_page("group", "a").await.unwrap();
    assert!(listed.files == ["b"] && listed.has_more, "{listed:?}");
    assert!(heads.recv().unwrap().contains("start-after=shop%2Fgroup%2Fa"));
    assert!(heads.recv().unwrap().contains("continuation-token=next"));
}
