//! The sources of credentials for S3.

use std::sync::Arc;

use object_store::StaticCredentialProvider;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, AwsCredential};
use reqwest::Url;

use super::aws_profile::Profile;
use super::credentials::{Issuer, Source};
use super::environment::{base, file, is_sendable, secure_url, url, variable};
use super::transport::Transport;

const ECS: &str = "http://169.254.170.2";
const EC2: &str = "http://169.254.169.254";

#[derive(Clone, PartialEq)]
pub(super) enum AwsSource {
    Keys {
        key_id: String,
        secret_key: String,
        token: Option<String>,
    },
    /// IAM roles for service accounts (IRSA).
    WebIdentity {
        sts: Url,
        token_file: String,
        role: String,
        session: String,
    },
    /// EKS Pod Identity, or the role of an ECS task.
    Container {
        url: Url,
        token: Option<String>,
    },
    Instance(Url),
}

impl AwsSource {
    fn keys(get: impl Fn(&str) -> Option<String>) -> Result<Option<Self>, String> {
        match ["aws_access_key_id", "aws_secret_access_key", "aws_session_token"].map(get) {
            [Some(key_id), Some(secret_key), token] => {
                Ok(Some(Self::Keys { key_id, secret_key, token }))
            }
            [None, None, _] => Ok(None),
            _ => {
                Err("the credentials need both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY".into())
            }
        }
    }

    fn web_identity(config: &Profile) -> Result<Option<Self>, String> {
        let name = "AWS_WEB_IDENTITY_TOKEN_FILE";
        let Some(token_file) = config.setting(&[name], "web_identity_token_file") else {
            return Ok(None);
        };
        let role = config.setting(&["AWS_ROLE_ARN"], "role_arn");
        let role = role.ok_or_else(|| format!("{name} needs AWS_ROLE_ARN"))?;
        let session = config.setting(&["AWS_ROLE_SESSION_NAME"], "role_session_name");
        let session = session.unwrap_or_else(|| "quorra".into());
        if !is_sendable([&*role, &session, &file(name, &token_file)?].concat().trim()) {
            return Err(format!("AWS_ROLE_ARN or the token in {name} is malformed"));
        }
        let sts = config.endpoint("sts").map_err(|error| error.to_string())?;
        let sts = sts.map_or_else(|| config.default_endpoint("sts"), Ok)?;
        let sts = secure_url("AWS_ENDPOINT_URL_STS", &sts)?;
        Ok(Some(Self::WebIdentity { sts, token_file, role, session }))
    }
}

impl Source for AwsSource {
    type Credential = AwsCredential;
    const MISSING: &str = "no credentials for S3 were found. Set AWS_ACCESS_KEY_ID and \
                           AWS_SECRET_ACCESS_KEY, or name a file in AWS_SHARED_CREDENTIALS_FILE";

    fn configured() -> Result<Option<Self>, String> {
        if let Some(keys) = Self::keys(|name| variable(&[&name.to_uppercase()]))? {
            return Ok(Some(keys));
        }
        let profiles = [Profile::credentials()?, Profile::config()?];
        for profile in &profiles {
            if let Some(keys) = Self::keys(|name| profile.get(name))? {
                return Ok(Some(keys));
            }
        }
        let is_set = |key: &&str| profiles.iter().any(|profile| profile.get(key).is_some());
        let unsupported =
            ["role_arn", "credential_process", "sso_role_name"].into_iter().find(is_set);
        match (Self::web_identity(&profiles[1])?, unsupported) {
            (None, Some(key)) => Err(format!(
                "an AWS profile with {key} is not supported. Set the variables that \
                 \"aws configure export-credentials --format env\" prints"
            )),
            (source, _) => Ok(source),
        }
    }

    fn metadata_service() -> Result<Self, String> {
        let (full, token_file) =
            ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE");
        let relative = variable(&["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"]);
        let relative = relative.map(|path| format!("{ECS}/{}", path.trim_start_matches('/')));
        if let Some(text) = relative.or_else(|| variable(&[full])) {
            let token = match variable(&[token_file]) {
                Some(path) => Some(file(token_file, &path)?.trim().to_owned()),
                None => variable(&["AWS_CONTAINER_AUTHORIZATION_TOKEN"]),
            };
            return Ok(Self::Container { url: url(full, &text)?, token });
        }
        if variable(&["AWS_EC2_METADATA_DISABLED"])
            .is_some_and(|it| it.eq_ignore_ascii_case("true"))
        {
            return Err(format!(
                "{}. AWS_EC2_METADATA_DISABLED rules out the instance's role",
                Self::MISSING
            ));
        }
        let name = "AWS_EC2_METADATA_SERVICE_ENDPOINT";
        let endpoint = Profile::config()?.setting(&[name], "ec2_metadata_service_endpoint");
        url(name, endpoint.as_deref().unwrap_or(EC2)).map(Self::Instance)
    }

    fn issuer(&self, transport: &Transport) -> Result<Issuer<AwsCredential>, String> {
        // `object_store` exposes its credential providers only through a store, so build a dummy store.
        let builder = AmazonS3Builder::new().with_bucket_name("unused");
        let builder = match self.clone() {
            Self::Keys { key_id, secret_key, token } => {
                let credential = AwsCredential { key_id, secret_key, token };
                return Ok(Arc::new(StaticCredentialProvider::new(credential)));
            }
            Self::WebIdentity { sts, token_file, role, session } => builder
                .with_http_connector(transport.for_token_service(&sts))
                .with_config(Key::StsEndpoint, sts)
                .with_config(Key::WebIdentityTokenFile, token_file)
                .with_config(Key::RoleArn, role)
                .with_config(Key::RoleSessionName, session),
            // Configure only the URL's path, and let our HTTP transport add the origin and the token. The Pod
            // Identity support of `object_store` is avoided, because it panics if the token file ends with a
            // newline.
            Self::Container { url, token } => {
                let token = token.map(|it| it.parse()).transpose();
                let token =
                    token.map_err(|_| "the container's authorization token is malformed")?;
                builder
                    .with_http_connector(
                        transport.for_metadata_service(&url)?.with_authorization(token),
                    )
                    .with_config(Key::ContainerCredentialsRelativeUri, url.path())
            }
            Self::Instance(url) => builder
                .with_http_connector(transport.for_metadata_service(&url)?)
                .with_metadata_endpoint(base(&url)),
        };
        Ok(builder.build().map_err(|error| error.to_string())?.credentials().clone())
    }

    fn is_sendable(credential: &AwsCredential) -> bool {
        is_sendable(&credential.key_id) && credential.token.as_deref().is_none_or(is_sendable)
    }
}
