//! The key files of `--auth-token=jwt`, in the formats that etcd reads.
//!
//! As in etcd, only the first PEM block of a file is used, and its content decides what it is.

use aws_lc_rs::signature::{self as lc, EcdsaKeyPair, Ed25519KeyPair, KeyPair, RsaKeyPair};
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey};
use rustls::pki_types::PrivateKeyDer;
use x509_parser::asn1_rs::Any;
use x509_parser::prelude::{FromDer, SubjectPublicKeyInfo, X509Certificate};
use x509_parser::public_key::RSAPublicKey;

use super::SignMethod;
use crate::transport::tls::KeyKind;
use crate::transport::tls::pem::{self, Block};

/// The key that a sign method needs. None means a shared secret.
fn kind(method: SignMethod) -> Option<KeyKind> {
    match method {
        SignMethod::Standard(Algorithm::HS256 | Algorithm::HS384 | Algorithm::HS512) => None,
        SignMethod::Standard(Algorithm::ES256) => Some(KeyKind::P256),
        SignMethod::Standard(Algorithm::ES384) => Some(KeyKind::P384),
        SignMethod::Es512 => Some(KeyKind::P521),
        SignMethod::Standard(Algorithm::EdDSA) => Some(KeyKind::Ed25519),
        SignMethod::Standard(_) => Some(KeyKind::Rsa),
    }
}

fn needs(kind: &KeyKind) -> String {
    let key = match kind {
        KeyKind::P256 => "a P-256 key",
        KeyKind::P384 => "a P-384 key",
        KeyKind::P521 => "a P-521 key",
        KeyKind::Ed25519 => "an Ed25519 key",
        KeyKind::Rsa | KeyKind::Unsupported(_) => "an RSA key of 2048 to 8192 bits",
    };
    format!("this sign-method needs {key}")
}

fn first_block(file: &[u8]) -> Result<Block, String> {
    match pem::blocks(file).into_iter().next() {
        None => Err("the file has no PEM block".into()),
        Some(block) if block.label == "EC PARAMETERS" => {
            Err("the key must be the first PEM block; remove the EC PARAMETERS block".into())
        }
        Some(block) => Ok(block),
    }
}

/// Reads a private key or a shared secret. Also returns the key that verifies its signatures.
pub(super) fn private_key(
    method: SignMethod,
    file: &[u8],
) -> Result<(EncodingKey, DecodingKey), String> {
    let Some(kind) = kind(method) else {
        let keys = EncodingKey::from_secret(file).ok().zip(DecodingKey::from_secret(file).ok());
        return keys.ok_or_else(|| "the file is empty".into());
    };
    let (signing, public) =
        parse_private(&kind, &first_block(file)?.private_key()?).ok_or_else(|| needs(&kind))?;
    Ok((signing, decoding_key(&kind, &public)))
}

/// Converts a key to the format that jsonwebtoken needs, and derives its public key.
fn parse_private(kind: &KeyKind, key: &PrivateKeyDer<'_>) -> Option<(EncodingKey, Vec<u8>)> {
    let der = key.secret_der();
    let ecdsa = |algorithm| {
        let pair = EcdsaKeyPair::from_private_key_der(algorithm, der).ok()?;
        let pkcs8 = pair.to_pkcs8v1().ok()?;
        Some((EncodingKey::from_ec_der(pkcs8.as_ref()), pair.public_key().as_ref().into()))
    };
    match kind {
        KeyKind::P256 => ecdsa(&lc::ECDSA_P256_SHA256_FIXED_SIGNING),
        KeyKind::P384 => ecdsa(&lc::ECDSA_P384_SHA384_FIXED_SIGNING),
        KeyKind::P521 => ecdsa(&lc::ECDSA_P521_SHA512_FIXED_SIGNING),
        KeyKind::Ed25519 => {
            let pair = Ed25519KeyPair::from_pkcs8(der).ok()?;
            Some((EncodingKey::from_ed_der(der), pair.public_key().as_ref().into()))
        }
        KeyKind::Rsa => {
            let pkcs1 = if matches!(key, PrivateKeyDer::Pkcs8(_)) { inner_key(der)? } else { der };
            let pair = RsaKeyPair::from_der(pkcs1).ok()?;
            Some((EncodingKey::from_rsa_der(pkcs1), pair.public_key().as_ref().into()))
        }
        KeyKind::Unsupported(_) => None,
    }
}

/// The key inside a PKCS #8 structure, which follows the version and the algorithm.
fn inner_key(pkcs8: &[u8]) -> Option<&[u8]> {
    let (rest, _version) = Any::from_der(Any::from_der(pkcs8).ok()?.1.data).ok()?;
    let (rest, _algorithm) = Any::from_der(rest).ok()?;
    Some(Any::from_der(rest).ok()?.1.data)
}

/// Reads a shared secret, a public key, a certificate, or an RSA public key in PKCS #1 format.
pub(super) fn public_key(method: SignMethod, file: &[u8]) -> Result<DecodingKey, String> {
    let Some(kind) = kind(method) else { return private_key(method, file).map(|keys| keys.1) };
    let der = first_block(file)?.der.ok_or("the PEM block of the public key is damaged")?;
    let info = SubjectPublicKeyInfo::from_der(&der).or_else(|_| {
        X509Certificate::from_der(&der).map(|(rest, it)| (rest, it.subject_pki.clone()))
    });
    let (found, key) = match (&info, RSAPublicKey::from_der(&der)) {
        (Ok((_, info)), _) => (KeyKind::of(info).ok(), &*info.subject_public_key.data),
        (_, Ok((_, rsa))) => (KeyKind::of_rsa(&rsa), &der[..]),
        _ => return Err("the PEM block is neither a public key nor a certificate".into()),
    };
    match found {
        Some(found) if found == kind => Ok(decoding_key(&kind, key)),
        Some(KeyKind::Unsupported(key)) => Err(format!("it has {key}, but {}", needs(&kind))),
        _ => Err(needs(&kind)),
    }
}

fn decoding_key(kind: &KeyKind, key: &[u8]) -> DecodingKey {
    match kind {
        KeyKind::Rsa => DecodingKey::from_rsa_der(key),
        KeyKind::Ed25519 => DecodingKey::from_ed_der(key),
        _ => DecodingKey::from_ec_der(key),
    }
}
