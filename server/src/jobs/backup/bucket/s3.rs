//! The settings for S3 and compatible servers.

use object_store::aws::{AmazonS3, AmazonS3Builder, Checksum};

use super::aws_credentials::AwsSource;
use super::aws_profile::Profile;
use super::credentials::Credentials;
use super::environment::{base, is_sendable, url, variable};
use super::transport::Transport;
use super::{Objects, Store};
use crate::jobs::backup::Access;

impl Store for AmazonS3 {
    fn objects(&self) -> &dyn Objects {
        self
    }
}

pub(super) fn connect(
    bucket: &str,
    access: &Access,
    prefers_checksums: bool,
) -> Result<Box<dyn Store>, String> {
    let config = Profile::config()?;
    let transport = Transport::new(config.setting(&["AWS_CA_BUNDLE"], "ca_bundle").as_deref())?;
    let builder = builder(bucket, &config, prefers_checksums)?
        .with_credentials(Credentials::<AwsSource>::new(access, &transport))
        .with_http_connector(transport);
    Ok(Box::new(builder.build().map_err(|error| error.to_string())?))
}

pub(super) fn builder(
    bucket: &str,
    config: &Profile,
    prefers_checksums: bool,
) -> Result<AmazonS3Builder, String> {
    let custom = config.endpoint("s3").map_err(|error| error.to_string())?;
    let is_virtual =
        match config.setting(&["AWS_S3_ADDRESSING_STYLE"], "addressing_style").as_deref() {
            Some("virtual") => true,
            Some("path") => false,
            // A wildcard certificate does not cover a bucket name with dots.
            Some("auto") | None => custom.is_none() && !bucket.contains('.'),
            Some(_) => return Err("AWS_S3_ADDRESSING_STYLE must be auto, path or virtual".into()),
        };
    let endpoint = custom.map_or_else(|| config.default_endpoint("s3"), Ok)?;
    let mut endpoint = url("AWS_ENDPOINT_URL", &endpoint)?;
    let host = endpoint.host_str().unwrap_or_default().to_owned();
    if is_virtual && endpoint.set_host(Some(&format!("{bucket}.{host}"))).is_err() {
        return Err("virtual-host addressing needs a host name in AWS_ENDPOINT_URL".into());
    }
    let checksums =
        config.setting(&["AWS_REQUEST_CHECKSUM_CALCULATION"], "request_checksum_calculation");
    let has_checksums = match checksums.map(|it| it.to_ascii_lowercase()).as_deref() {
        Some("when_supported") => true,
        Some("when_required") => false,
        // Google's S3 interface has checksum headers of its own.
        None => prefers_checksums && host != "storage.googleapis.com",
        Some(_) => {
            return Err(
                "AWS_REQUEST_CHECKSUM_CALCULATION must be when_supported or when_required".into()
            );
        }
    };
    let builder = AmazonS3Builder::new()
        .with_bucket_name(bucket)
        .with_region(config.region()?)
        .with_endpoint(base(&endpoint))
        .with_virtual_hosted_style_request(is_virtual)
        .with_disable_bulk_delete(true);
    with_encryption(if has_checksums {
        builder.with_checksum_algorithm(Checksum::SHA256)
    } else {
        builder
    })
}

fn with_encryption(mut builder: AmazonS3Builder) -> Result<AmazonS3Builder, String> {
    let (kind, key) =
        (variable(&["AWS_SERVER_SIDE_ENCRYPTION"]), variable(&["AWS_SSE_KMS_KEY_ID"]));
    if let Some(key) = key {
        if !is_sendable(&key) || kind.as_deref() == Some("AES256") {
            return Err(
                "AWS_SSE_KMS_KEY_ID must name a KMS key, and cannot be used with AES256".into()
            );
        }
        builder = builder.with_sse_kms_encryption(key);
    }
    match kind.as_deref() {
        None => Ok(builder),
        Some(kind @ ("AES256" | "aws:kms" | "aws:kms:dsse")) => {
            let key = "aws_server_side_encryption".parse().expect("the library has this setting");
            Ok(builder.with_config(key, kind))
        }
        Some(_) => Err("AWS_SERVER_SIDE_ENCRYPTION must be AES256, aws:kms or aws:kms:dsse".into()),
    }
}
