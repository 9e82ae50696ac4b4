//! The settings and credentials for Google Cloud Storage.

use std::path::Path;

use object_store::gcp::{GcpCredential, GoogleCloudStorage, GoogleCloudStorageBuilder};
use reqwest::Url;

use super::credentials::{Credentials, Issuer, Source};
use super::environment::{base, file, is_sendable, url, variable};
use super::transport::Transport;
use super::{Objects, Store};
use crate::jobs::backup::Access;

const FILE_VARIABLE: &str = "GOOGLE_APPLICATION_CREDENTIALS";
const GCLOUD_FILE: &str = ".config/gcloud/application_default_credentials.json";
const TOKEN_SERVICE: &str = "https://accounts.google.com";

impl Store for GoogleCloudStorage {
    fn objects(&self) -> &dyn Objects {
        self
    }
}

pub(super) fn endpoint() -> Result<Url, String> {
    let name = "STORAGE_EMULATOR_HOST";
    match variable(&[name]) {
        Some(host) if !host.contains("://") => url(name, &format!("http://{host}")),
        custom => url(name, custom.as_deref().unwrap_or("https://storage.googleapis.com")),
    }
}

pub(super) fn connect(bucket: &str, access: &Access) -> Result<Box<dyn Store>, String> {
    let transport = Transport::new(None)?;
    let builder = GoogleCloudStorageBuilder::new()
        .with_bucket_name(bucket)
        .with_base_url(base(&endpoint()?))
        // Batches use the JSON API, which not every compatible store has.
        .with_disable_bulk_delete(true)
        .with_credentials(Credentials::<GoogleSource>::new(access, &transport))
        .with_http_connector(transport);
    Ok(Box::new(builder.build().map_err(|error| error.to_string())?))
}

#[derive(PartialEq)]
enum GoogleSource {
    /// A credentials file. Its content is kept, so that a comparison notices when the file is rotated.
    File { path: String, content: String },
    /// The service account of an instance, or GKE's Workload Identity.
    Metadata(Url),
}

impl Source for GoogleSource {
    type Credential = GcpCredential;
    const MISSING: &str = "no credentials for Google Cloud Storage were found. Name the key file \
                           of a service account in GOOGLE_APPLICATION_CREDENTIALS";

    fn configured() -> Result<Option<Self>, String> {
        let path = variable(&[FILE_VARIABLE]).or_else(|| {
            Some(format!("{}/{GCLOUD_FILE}", variable(&["HOME"])?))
                .filter(|it| Path::new(it).exists())
        });
        path.map(|path| Ok(Self::File { content: file(FILE_VARIABLE, &path)?, path })).transpose()
    }

    fn metadata_service() -> Result<Self, String> {
        // `object_store` reads these variables too, so validate all of them.
        let names = ["GCE_METADATA_HOST", "GCE_METADATA_ROOT", "GCE_METADATA_IP"];
        for name in names {
            if std::env::var(name).is_ok_and(|host| host.parse::<http::uri::Authority>().is_err()) {
                return Err(format!("{name} must be HOST or HOST:PORT"));
            }
        }
        let host = variable(&names).unwrap_or_else(|| "169.254.169.254".into());
        url(names[0], &format!("http://{host}")).map(Self::Metadata)
    }

    fn issuer(&self, transport: &Transport) -> Result<Issuer<GcpCredential>, String> {
        let builder = GoogleCloudStorageBuilder::new().with_bucket_name("unused");
        let builder = match self {
            Self::File { path, .. } => builder
                .with_http_connector(
                    transport.for_token_service(&url("the token service", TOKEN_SERVICE)?),
                )
                .with_application_credentials(path),
            Self::Metadata(url) => {
                builder.with_http_connector(transport.for_metadata_service(url)?)
            }
        };
        // Drop the error of `object_store`, because it may quote the key file.
        let store = builder.build().map_err(|_| {
            format!("{FILE_VARIABLE} must name a JSON key of the type service_account or authorized_user")
        })?;
        Ok(store.credentials().clone())
    }

    fn is_sendable(credential: &GcpCredential) -> bool {
        is_sendable(&credential.bearer)
    }
}
