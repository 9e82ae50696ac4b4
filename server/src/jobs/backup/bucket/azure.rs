//! The settings and credentials for Azure Blob Storage.

use std::sync::Arc;

use async_trait::async_trait;
use object_store::StaticCredentialProvider;
use object_store::azure::{
    AzureAccessKey, AzureAuthorizer, AzureCredential, MicrosoftAzure, MicrosoftAzureBuilder,
    authority_hosts, split_sas,
};
use object_store::client::HttpRequestBody;
use object_store::path::Path;
use reqwest::Url;

use super::credentials::{Credentials, Issuer, Source};
use super::environment::{base, file, is_sendable, label, secure_url, url, variable};
use super::response::Failure;
use super::transport::Transport;
use super::{Objects, Store};
use crate::jobs::backup::Access;

const METADATA_SERVICE: &str = "http://169.254.169.254/metadata/identity/oauth2/token";

/// The first of these variables, or else a field of the connection string.
fn setting(variables: &[&str], field: &str) -> Option<String> {
    variable(variables).or_else(|| {
        let text = variable(&["AZURE_STORAGE_CONNECTION_STRING"])?;
        let mut fields = text.split(';').filter_map(|it| it.trim().split_once('='));
        fields.find(|(name, _)| name.eq_ignore_ascii_case(field)).map(|(_, value)| value.into())
    })
}

/// The storage account and its URL. `None` if no account is set. That must not prevent a start, because the
/// account is configured together with the credentials, which are checked only on use.
pub(super) fn endpoint() -> Result<Option<(String, Url)>, String> {
    let names = ["AZURE_STORAGE_ACCOUNT", "AZURE_STORAGE_ACCOUNT_NAME"];
    let endpoint_names = ["AZURE_STORAGE_SERVICE_ENDPOINT", "AZURE_STORAGE_ENDPOINT"];
    let endpoint = setting(&endpoint_names, "BlobEndpoint");
    let account = setting(&names, "AccountName").or_else(|| account_in(endpoint.as_deref()?));
    let Some(account) = account else { return Ok(None) };
    let account = label(names[0], account)?;
    let endpoint = endpoint.unwrap_or_else(|| {
        let suffix = setting(&[], "EndpointSuffix");
        format!("https://{account}.blob.{}", suffix.as_deref().unwrap_or("core.windows.net"))
    });
    Ok(Some((account, url(endpoint_names[0], endpoint.trim_end_matches('/'))?)))
}

/// A connection string with a SAS names its account only in the endpoint: in the host name, or for an
/// emulator in the path.
fn account_in(endpoint: &str) -> Option<String> {
    let url = Url::parse(endpoint).ok()?;
    let account = match url.domain().filter(|host| host.contains(".blob.")) {
        Some(host) => host.split('.').next(),
        None => url.path_segments()?.find(|segment| !segment.is_empty()),
    };
    account.map(String::from)
}

pub(super) fn connect(container: &str, access: &Access) -> Result<Box<dyn Store>, String> {
    let (account, endpoint) =
        endpoint()?.ok_or("name the storage account in AZURE_STORAGE_ACCOUNT")?;
    let transport = Transport::new(None)?;
    let builder = MicrosoftAzureBuilder::new()
        .with_account(&account)
        .with_container_name(container)
        .with_endpoint(endpoint.to_string())
        .with_credentials(Credentials::<AzureSource>::new(access, &transport))
        .with_http_connector(transport.clone());
    let blobs = builder.build().map_err(|error| error.to_string())?;
    let url = url("the container", &format!("{}/{container}", base(&endpoint)))?;
    Ok(Box::new(Container { blobs, account, url, transport }))
}

struct Container {
    blobs: MicrosoftAzure,
    account: String,
    url: Url,
    transport: Transport,
}

#[async_trait]
impl Store for Container {
    fn objects(&self) -> &dyn Objects {
        &self.blobs
    }

    /// Sends the request directly: `object_store` deletes only in batches, and drops the error code of a
    /// denied deletion.
    async fn delete(&self, path: &Path) -> object_store::Result<()> {
        let mut url = self.url.clone();
        url.path_segments_mut().expect("an HTTP URL has a path").extend(path.parts());
        let request = http::Request::delete(url.as_str()).body(HttpRequestBody::empty());
        let mut request = request.map_err(|error| Failure::other(error.to_string()))?;
        let credential = self.blobs.credentials().get_credential().await?;
        AzureAuthorizer::new(&credential, &self.account).try_authorize(&mut request)?;
        Ok(self.transport.send(&request).await.map(drop)?)
    }
}

#[derive(PartialEq)]
enum AzureSource {
    AccountKey(String),
    Sas(String),
    /// An application in Microsoft Entra ID.
    Application {
        authority: Url,
        tenant: String,
        client: String,
        proof: Proof,
    },
    ManagedIdentity {
        url: Url,
        client: Option<String>,
    },
}

#[derive(PartialEq)]
enum Proof {
    Secret(String),
    /// Workload identity.
    TokenFile(String),
}

impl Source for AzureSource {
    type Credential = AzureCredential;
    const MISSING: &str = "no credentials for Azure were found. Set AZURE_STORAGE_KEY, \
                           AZURE_STORAGE_SAS_TOKEN or AZURE_STORAGE_CONNECTION_STRING";

    fn configured() -> Result<Option<Self>, String> {
        if let Some(key) =
            setting(&["AZURE_STORAGE_KEY", "AZURE_STORAGE_ACCOUNT_KEY"], "AccountKey")
        {
            return Ok(Some(Self::AccountKey(key)));
        }
        if let Some(token) = setting(&["AZURE_STORAGE_SAS_TOKEN"], "SharedAccessSignature") {
            return Ok(Some(Self::Sas(token)));
        }
        let name = "AZURE_FEDERATED_TOKEN_FILE";
        let proof = match (variable(&["AZURE_CLIENT_SECRET"]), variable(&[name])) {
            (Some(secret), _) => Proof::Secret(secret),
            (None, Some(path)) => file(name, &path).map(|_| Proof::TokenFile(path))?,
            (None, None) => return Ok(None),
        };
        let required =
            |name| label(name, variable(&[name]).ok_or_else(|| format!("{name} is not set"))?);
        let authority = variable(&["AZURE_AUTHORITY_HOST"]);
        let authority = authority.as_deref().unwrap_or(authority_hosts::AZURE_PUBLIC_CLOUD);
        Ok(Some(Self::Application {
            authority: secure_url("AZURE_AUTHORITY_HOST", authority)?,
            tenant: required("AZURE_TENANT_ID")?,
            client: required("AZURE_CLIENT_ID")?,
            proof,
        }))
    }

    fn metadata_service() -> Result<Self, String> {
        // `object_store` reads this variable itself, and panics on a malformed header.
        if std::env::var("IDENTITY_HEADER").is_ok_and(|it| !is_sendable(&it)) {
            return Err("IDENTITY_HEADER must be printable ASCII".into());
        }
        let endpoint = variable(&["IDENTITY_ENDPOINT"]);
        Ok(Self::ManagedIdentity {
            url: url("IDENTITY_ENDPOINT", endpoint.as_deref().unwrap_or(METADATA_SERVICE))?,
            client: variable(&["AZURE_CLIENT_ID"])
                .map(|it| label("AZURE_CLIENT_ID", it))
                .transpose()?,
        })
    }

    fn issuer(&self, transport: &Transport) -> Result<Issuer<AzureCredential>, String> {
        let builder =
            MicrosoftAzureBuilder::new().with_account("unused").with_container_name("unused");
        let builder = match self {
            Self::AccountKey(key) => {
                let key =
                    AzureAccessKey::try_new(key).map_err(|_| "the account key is not Base64")?;
                return Ok(Arc::new(StaticCredentialProvider::new(AzureCredential::AccessKey(
                    key,
                ))));
            }
            Self::Sas(token) => {
                let pairs = split_sas(token).ok().filter(|_| is_sendable(token));
                let pairs = pairs.ok_or("the SAS token must be a query such as sv=...&sig=...")?;
                return Ok(Arc::new(StaticCredentialProvider::new(AzureCredential::SASToken(
                    pairs,
                ))));
            }
            Self::Application { authority, tenant, client, proof } => match proof {
                Proof::Secret(secret) => builder.with_client_secret(secret),
                Proof::TokenFile(path) => builder.with_federated_token_file(path),
            }
            .with_http_connector(transport.for_token_service(authority))
            .with_authority_host(base(authority))
            .with_tenant_id(tenant)
            .with_client_id(client),
            Self::ManagedIdentity { url, client } => match client {
                Some(client) => builder.with_client_id(client),
                None => builder,
            }
            .with_http_connector(transport.for_metadata_service(url)?)
            .with_msi_endpoint(url.as_str()),
        };
        Ok(builder.build().map_err(|error| error.to_string())?.credentials().clone())
    }

    fn is_sendable(credential: &AzureCredential) -> bool {
        match credential {
            AzureCredential::BearerToken(token) => is_sendable(token),
            AzureCredential::AccessKey(_) | AzureCredential::SASToken(_) => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::account_in;

    #[test]
    fn the_account_is_found_in_the_endpoint() {
        for endpoint in ["https://shop.blob.core.windows.net/", "http://127.0.0.1:10000/shop"] {
            assert_eq!(account_in(endpoint).as_deref(), Some("shop"));
        }
        assert_eq!(account_in("https://files.example.com/"), None);
    }
}
