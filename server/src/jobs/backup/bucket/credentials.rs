//! Chooses the source of credentials again for each request, so that files can be rotated.

use std::fmt;
use std::io::ErrorKind;
use std::sync::Arc;

use async_trait::async_trait;
use object_store::CredentialProvider;
use tokio::sync::Mutex;

use super::response::Failure;
use super::transport::Transport;
use crate::jobs::backup::Access;

pub(super) type Issuer<C> = Arc<dyn CredentialProvider<Credential = C>>;

/// Where credentials come from. The `Issuer` built from a source, with its cached token, is reused until the
/// source changes.
pub(super) trait Source: PartialEq + Sized + Send + Sync + 'static {
    type Credential: Send + Sync;
    /// The error message if no credentials are found. It names the variables to set.
    const MISSING: &str;

    /// The source set by environment variables or credential files, if any. It is never a metadata service,
    /// which requires `--backup-use-metadata-service`.
    fn configured() -> Result<Option<Self>, String>;
    fn metadata_service() -> Result<Self, String>;
    fn issuer(&self, transport: &Transport) -> Result<Issuer<Self::Credential>, String>;
    fn is_sendable(credential: &Self::Credential) -> bool;
}

pub(super) struct Credentials<S: Source> {
    access: Access,
    transport: Transport,
    current: Mutex<Option<(S, Issuer<S::Credential>)>>,
}

impl<S: Source> Credentials<S> {
    pub(super) fn new(access: &Access, transport: &Transport) -> Arc<Self> {
        let (access, transport) = (access.clone(), transport.clone());
        Arc::new(Self { access, transport, current: Mutex::default() })
    }

    async fn issuer(&self) -> Result<Issuer<S::Credential>, String> {
        let source = match S::configured()? {
            Some(source) => source,
            None if self.access.use_metadata_service => S::metadata_service()?,
            None => {
                return Err(format!(
                    "{}. To use the role of the instance or pod, give --backup-use-metadata-service",
                    S::MISSING
                ));
            }
        };
        let mut current = self.current.lock().await;
        let issuer = match current.take() {
            Some((previous, issuer)) if previous == source => issuer,
            _ => source.issuer(&self.transport)?,
        };
        *current = Some((source, issuer.clone()));
        Ok(issuer)
    }
}

#[async_trait]
impl<S: Source> CredentialProvider for Credentials<S> {
    type Credential = S::Credential;

    async fn get_credential(&self) -> object_store::Result<Arc<S::Credential>> {
        let denied = |text| Failure { kind: ErrorKind::PermissionDenied, text };
        let issued = self.issuer().await.map_err(denied)?.get_credential().await;
        let credential = issued.map_err(|error| {
            // The error text of `object_store` is not used, because it may quote a response that holds
            // secrets.
            let unknown = Failure::other("the credential service's response is not understood");
            let Failure { kind, text } = Failure::within(&error).unwrap_or(&unknown);
            Failure { kind: *kind, text: format!("cannot obtain credentials: {text}") }
        })?;
        if !S::is_sendable(&credential) {
            return Err(
                denied("the credentials are too long, or are not printable ASCII".into()).into()
            );
        }
        Ok(credential)
    }
}

impl<S: Source> fmt::Debug for Credentials<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").finish_non_exhaustive()
    }
}
