//! An archive in an S3 bucket.

use std::io::{self, ErrorKind};
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt;
use netkernel::BoxFuture;
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, RetryConfig};

use super::{Objects, s3_settings};

pub(super) struct Bucket {
    client: AmazonS3,
    prefix: Path,
}

impl Bucket {
    /// `path` is `bucket/prefix`. It sends nothing.
    pub(super) fn new(path: &str) -> Result<Self, String> {
        let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
        s3_settings::check_bucket(bucket)?;
        let mut builder = AmazonS3Builder::new();
        for (name, value) in s3_settings::read(std::env::vars_os())? {
            // The other variables belong to other tools.
            if let Ok(key) = name.to_ascii_lowercase().parse() {
                builder = builder.with_config(key, value);
            }
        }
        let prefix = Path::parse(prefix).map_err(|_| "its prefix has an empty part, `.` or `..`")?;
        // The HTTP client needs a provider for the whole process. One that the program has installed stays.
        #[expect(
            deprecated,
            reason = "as for the mesh: a post-quantum key exchange would need another C library"
        )]
        let _installed = rustls::crypto::ring::default_provider().install_default();
        // The callers retry too, and report a failure meanwhile.
        let retry =
            RetryConfig { max_retries: 3, retry_timeout: Duration::from_secs(10), ..RetryConfig::default() };
        let client = builder.with_bucket_name(bucket).with_retry(retry).build();
        Ok(Self { client: client.map_err(|error| without_secrets(error).to_string())?, prefix })
    }

    fn path(&self, name: &str) -> Path {
        name.split('/').fold(self.prefix.clone(), Path::join)
    }
}

impl Objects for Bucket {
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async {
            self.client.put(&self.path(name), bytes.into()).await.map(drop).map_err(without_secrets)
        })
    }

    fn get<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<Bytes>> {
        Box::pin(async {
            let object = self.client.get(&self.path(name)).await.map_err(without_secrets)?;
            object.bytes().await.map_err(without_secrets)
        })
    }

    fn list_top(&self) -> BoxFuture<'_, io::Result<Vec<String>>> {
        Box::pin(async {
            let listed =
                self.client.list_with_delimiter(Some(&self.prefix)).await.map_err(without_secrets)?;
            let paths =
                listed.objects.into_iter().map(|object| object.location).chain(listed.common_prefixes);
            Ok(paths.filter_map(|path| path.filename().map(str::to_owned)).collect())
        })
    }

    fn list<'a>(&'a self, folder: &'a str) -> BoxFuture<'a, io::Result<Vec<String>>> {
        Box::pin(async {
            let objects = self.client.list(Some(&self.path(folder)));
            let names = objects.map_ok(|object| object.location.filename().unwrap_or_default().to_owned());
            names.try_collect().await.map_err(without_secrets)
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async {
            match self.client.delete(&self.path(name)).await {
                Err(object_store::Error::NotFound { .. }) => Ok(()),
                deleted => deleted.map_err(without_secrets),
            }
        })
    }
}

/// The server's XML may quote the request, with its session token. Only its error code is kept.
#[expect(clippy::needless_pass_by_value, reason = "it is the argument of `map_err`")]
fn without_secrets(error: object_store::Error) -> io::Error {
    let text = error.to_string();
    let (summary, body) = text.split_once('<').unwrap_or((&text, ""));
    let code =
        body.split_once("<Code>").and_then(|(_, rest)| rest.split_once('<')).map_or("", |(code, _)| code);
    let is_refused = summary.contains("403 Forbidden") || summary.contains("401 Unauthorized");
    let kind = match error {
        object_store::Error::NotFound { .. } if code != "NoSuchBucket" => ErrorKind::NotFound,
        _ => ErrorKind::Other,
    };
    match is_refused {
        true => {
            io::Error::other(format!("it has refused the credentials, or they lack a permission ({code})"))
        }
        false => io::Error::new(kind, format!("{summary}{code}")),
    }
}
