//! An archive in an S3 bucket.

use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use netkernel::BoxFuture;
use object_store::aws::{AmazonS3, AmazonS3Builder, Checksum};
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path;
use object_store::{ClientOptions, ObjectStore, ObjectStoreExt, RetryConfig};

use super::attempt::{self, SILENCE_MAX};
use super::objects::delete_each;
use super::requests::is_permanent;
use super::s3_errors::explain;
use super::{ObjectPage, Objects, s3_settings};

/// Providers differ in what they require and support. Their answers decide, so that no setting has to.
pub(super) struct Bucket {
    client: AmazonS3,
    /// It uploads with a checksum, and deletes without the bulk request.
    fallback: AmazonS3,
    prefix: Path,
    /// Object Lock requires a checksum, and some providers reject one.
    needs_checksum: AtomicBool,
    has_bulk_delete: AtomicBool,
    /// A directory bucket of S3 Express lists in no order.
    is_ordered: bool,
}

impl Bucket {
    /// `path` is `bucket/prefix`. It sends nothing.
    pub(super) fn new(
        path: &str,
        environment: impl Iterator<Item = (OsString, OsString)>,
    ) -> Result<Self, String> {
        let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
        s3_settings::check_bucket(bucket)?;
        // A limit for a whole request would fail every large one on a slow link.
        let options = ClientOptions::new().with_timeout_disabled();
        let mut builder = AmazonS3Builder::new().with_client_options(options);
        for (name, value) in s3_settings::read(environment)? {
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
        let builder = builder.with_bucket_name(bucket).with_retry(retry);
        let fallback =
            builder.clone().with_checksum_algorithm(Checksum::SHA256).with_disable_bulk_delete(true);
        Ok(Self {
            client: builder.build().map_err(|error| error.to_string())?,
            fallback: fallback.build().map_err(|error| error.to_string())?,
            prefix,
            needs_checksum: AtomicBool::new(false),
            has_bulk_delete: AtomicBool::new(true),
            is_ordered: !bucket.ends_with("--x-s3"),
        })
    }

    fn path(&self, name: &str) -> Path {
        name.split('/').fold(self.prefix.clone(), Path::join)
    }

    async fn upload(&self, name: &str, bytes: Bytes, has_checksum: bool) -> io::Result<()> {
        let client = if has_checksum { &self.fallback } else { &self.client };
        client.put(&self.path(name), bytes.into()).await.map_err(|error| explain(&error, PUT))?;
        self.needs_checksum.store(has_checksum, Ordering::Relaxed);
        Ok(())
    }

    /// The files after a name: those of the first page that has any, or all.
    async fn files(&self, folder: &str, after: &str, is_paged: bool) -> io::Result<ObjectPage> {
        let prefix = format!("{}/", self.path(folder));
        let offset = (is_paged && !after.is_empty()).then(|| format!("{prefix}{after}"));
        let mut options = PaginatedListOptions { offset, ..PaginatedListOptions::default() };
        let mut files = Vec::new();
        loop {
            let page = self.client.list_paginated(Some(&prefix), options.clone()).await;
            let page = page.map_err(|error| explain(&error, LIST))?;
            let names = page
                .result
                .objects
                .iter()
                .filter_map(|object| object.location.as_ref().strip_prefix(&prefix));
            files.extend(names.filter(|name| *name > after).map(str::to_owned));
            options.page_token = page.page_token.filter(|token| !token.is_empty());
            if options.page_token.is_none() {
                return Ok(ObjectPage::last(files, after));
            }
            // A page of a versioned bucket may have only delete markers, which are not listed.
            if is_paged && !files.is_empty() && files.is_sorted() {
                return Ok(ObjectPage { files, has_more: true });
            }
            attempt::allow(SILENCE_MAX);
        }
    }

    async fn delete_in_bulk(&self, names: &[String]) -> io::Result<()> {
        let paths = Vec::from_iter(names.iter().map(|name| Ok(self.path(name))));
        let deleted = self.client.delete_stream(stream::iter(paths).boxed());
        deleted.map_ok(drop).try_collect().await.map_err(|error| explain(&error, DELETE))
    }
}

impl Objects for Bucket {
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            let has_checksum = self.needs_checksum.load(Ordering::Relaxed);
            match self.upload(name, bytes.clone(), has_checksum).await {
                // A server that rejects the headers may close the connection before the body is sent.
                Err(error) if is_permanent(&error) || error.kind() == ErrorKind::ConnectionAborted => {
                    let second = self.upload(name, bytes, !has_checksum).await;
                    second.map_err(|second| match (error.kind(), second.kind()) {
                        (ErrorKind::InvalidInput, _)
                        | (ErrorKind::ConnectionAborted, ErrorKind::PermissionDenied) => second,
                        _ => error,
                    })
                }
                uploaded => uploaded,
            }
        })
    }

    fn get<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<Bytes>> {
        Box::pin(async {
            let object = self.client.get(&self.path(name)).await.map_err(|error| explain(&error, GET))?;
            let mut chunks = object.into_stream();
            let mut bytes = Vec::new();
            while let Some(chunk) = chunks.try_next().await.map_err(|error| explain(&error, GET))? {
                bytes.extend_from_slice(&chunk);
                attempt::allow(SILENCE_MAX);
            }
            Ok(bytes.into())
        })
    }

    fn list_top(&self) -> BoxFuture<'_, io::Result<Vec<String>>> {
        Box::pin(async {
            let listed = self.client.list_with_delimiter(Some(&self.prefix)).await;
            let listed = listed.map_err(|error| explain(&error, LIST))?;
            let paths =
                listed.objects.into_iter().map(|object| object.location).chain(listed.common_prefixes);
            Ok(paths.filter_map(|path| path.filename().map(str::to_owned)).collect())
        })
    }

    fn list<'a>(&'a self, folder: &'a str) -> BoxFuture<'a, io::Result<Vec<String>>> {
        Box::pin(async { Ok(self.files(folder, "", false).await?.files) })
    }

    fn list_page<'a>(&'a self, folder: &'a str, after: &'a str) -> BoxFuture<'a, io::Result<ObjectPage>> {
        Box::pin(self.files(folder, after, self.is_ordered))
    }

    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async {
            match self.fallback.delete(&self.path(name)).await.map_err(|error| explain(&error, DELETE)) {
                Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
                Err(error) if is_permanent(&error) => {
                    Err(io::Error::new(error.kind(), format!("{error}; {LOCKED}")))
                }
                deleted => deleted,
            }
        })
    }

    fn delete_all<'a>(&'a self, names: &'a [String]) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async {
            if !self.has_bulk_delete.load(Ordering::Relaxed) {
                return delete_each(self, names).await;
            }
            // Providers without it answer in many ways.
            if let Err(error) = self.delete_in_bulk(names).await {
                delete_each(self, names).await?;
                self.has_bulk_delete.store(!is_permanent(&error), Ordering::Relaxed);
            }
            Ok(())
        })
    }
}

const PUT: &str = "s3:PutObject";
const GET: &str = "s3:GetObject";
const LIST: &str = "s3:ListBucket";
const DELETE: &str = "s3:DeleteObject";
const LOCKED: &str = "if Object Lock or a retention policy protects the object, it is deleted when that ends";

#[cfg(test)]
mod tests;
