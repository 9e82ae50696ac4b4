//! A backup target in S3, Google Cloud Storage or Azure Blob Storage.
//!
//! `object_store` implements the protocols. We supply three things in place of its defaults:
//!
//! - The credentials (`credentials`). Without any it would ask a metadata service.
//! - The HTTP client (`transport`), which limits the time and size of each response, and checks it
//!   (`response`). The library would take any XML document for a complete listing.
//! - Validated settings (`environment`). The library panics on a malformed URL or header.
//!
//! Requests run on the calling thread, in a runtime of the bucket's own.

mod aws_credentials;
mod aws_profile;
mod azure;
mod credentials;
mod environment;
mod gcs;
mod response;
mod s3;
mod transfer;
mod transport;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind, Read};
use std::sync::Arc;

use async_trait::async_trait;
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use tokio::runtime::{Builder, Runtime};

use self::aws_profile::Profile;
use self::response::Failure;
use self::transfer::{Download, Upload};
use super::storage::{Access, Fill, Storage};

#[derive(Clone, Copy)]
pub(super) enum Provider {
    S3,
    Gcs,
    Azure,
}

/// The client of one provider.
#[async_trait]
trait Store: Send + Sync {
    fn objects(&self) -> &dyn Objects;

    async fn delete(&self, path: &Path) -> object_store::Result<()> {
        self.objects().delete(path).await
    }
}

trait Objects: ObjectStore + PaginatedListStore {}

impl<T: ObjectStore + PaginatedListStore> Objects for T {}

struct Client {
    store: Box<dyn Store>,
    runtime: Runtime,
}

impl Client {
    fn wait<T>(&self, request: impl Future<Output = object_store::Result<T>>) -> io::Result<T> {
        let result = self.runtime.block_on(crate::system::threads::unless_ended(request));
        let result = result.ok_or_else(|| io::Error::other("the member has stopped"))?;
        result.map_err(|error| match Failure::within(&error) {
            Some(failure) => io::Error::new(failure.kind, failure.text.clone()),
            None => io::Error::other(response::excerpt(&error.to_string())),
        })
    }
}

pub(super) struct Bucket {
    provider: Provider,
    name: String,
    prefix: String,
    access: Access,
    /// Whether S3 uploads carry a checksum header. Object Lock needs one, and some S3-compatible servers
    /// reject it, so this flips when an upload fails as unsupported.
    prefers_checksums: Cell<bool>,
    client: RefCell<Option<Arc<Client>>>,
}

impl Bucket {
    pub(super) fn new(
        provider: Provider,
        name: &str,
        prefix: &str,
        access: &Access,
    ) -> Result<Self, String> {
        match provider {
            Provider::S3 => s3::builder(name, &Profile::default(), true).map(drop),
            Provider::Gcs => gcs::endpoint().map(drop),
            Provider::Azure => azure::endpoint().map(drop),
        }?;
        let (name, prefix, access) = (name.into(), prefix.into(), access.clone());
        Ok(Self {
            provider,
            name,
            prefix,
            access,
            prefers_checksums: Cell::new(true),
            client: RefCell::default(),
        })
    }

    /// The client is created on first use and after a failure, so that a corrected config file or
    /// CA bundle takes effect, and a revoked token is replaced.
    fn with_client<T>(&self, work: impl FnOnce(&Arc<Client>) -> io::Result<T>) -> io::Result<T> {
        let client = self.client.take().map_or_else(|| self.new_client(), Ok)?;
        let outcome = work(&client);
        if outcome.as_ref().err().is_none_or(|error| error.kind() == ErrorKind::NotFound) {
            self.client.replace(Some(client));
        }
        outcome
    }

    fn new_client(&self) -> io::Result<Arc<Client>> {
        let store = match self.provider {
            Provider::S3 => s3::connect(&self.name, &self.access, self.prefers_checksums.get()),
            Provider::Gcs => gcs::connect(&self.name, &self.access),
            Provider::Azure => azure::connect(&self.name, &self.access),
        };
        let store = store.map_err(io::Error::other)?;
        Ok(Arc::new(Client { store, runtime: Builder::new_current_thread().enable_all().build()? }))
    }

    fn path(&self, name: &str) -> io::Result<Path> {
        Path::parse(format!("{}{name}", self.prefix)).map_err(io::Error::other)
    }
}

impl Storage for Bucket {
    fn prepare(&self) -> io::Result<()> {
        Ok(())
    }

    fn list(&self, prefix: &str) -> io::Result<BTreeMap<String, u64>> {
        let start = format!("{}{prefix}", self.prefix);
        let (mut sizes, mut tokens) = (BTreeMap::new(), BTreeSet::new());
        let mut options =
            PaginatedListOptions { delimiter: Some("/".into()), ..Default::default() };
        loop {
            let page = self.with_client(|client| {
                client.wait(client.store.objects().list_paginated(Some(&start), options.clone()))
            })?;
            sizes.extend(page.result.objects.iter().filter_map(|object| {
                Some((object.location.as_ref().strip_prefix(&self.prefix)?.to_owned(), object.size))
            }));
            let Some(token) = page.page_token.filter(|it| !it.is_empty()) else { return Ok(sizes) };
            if token.len() > environment::VALUE_BYTES_MAX || !tokens.insert(token.clone()) {
                return Err(io::Error::other("the listing has a repeated or invalid page token"));
            }
            options.page_token = Some(token);
        }
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn Read + '_>> {
        Ok(Box::new(self.with_client(|client| Download::start(client.clone(), self.path(name)?))?))
    }

    fn create(&self, name: &str, fill: Fill<'_>) -> io::Result<()> {
        self.with_client(|client| {
            let mut upload = Upload::new(client, self.path(name)?);
            fill(&mut upload).and_then(|()| upload.complete()).inspect_err(|error| {
                upload.abort();
                if error.kind() == ErrorKind::Unsupported {
                    self.prefers_checksums.update(|it| !it);
                }
            })
        })
    }

    fn delete(&self, name: &str) -> io::Result<()> {
        // The inner `Ok` keeps the client after a failed deletion, because a bucket may refuse many in a row.
        match self.with_client(|client| Ok(client.wait(client.store.delete(&self.path(name)?))))? {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            result => result,
        }
    }
}
