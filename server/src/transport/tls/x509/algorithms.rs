//! The supported keys and signature algorithms, and the names of the unsupported ones.

use aws_lc_rs::signature::{self as lc, UnparsedPublicKey, VerificationAlgorithm};
use x509_parser::asn1_rs::{Oid, Tag};
use x509_parser::prelude::{AlgorithmIdentifier, SubjectPublicKeyInfo};
use x509_parser::public_key::{PublicKey, RSAPublicKey};
use x509_parser::signature_algorithm::RsaSsaPssParams;

use crate::transport::tls::provider::UNCOMPRESSED_POINT;

const RSA_BITS: std::ops::RangeInclusive<usize> = 2048..=8192;
const ED25519_KEY_BYTES: usize = 32;
const MGF1: &str = "1.2.840.113549.1.1.8";

/// The type of a public key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum KeyKind {
    Rsa,
    P256,
    P384,
    P521,
    Ed25519,
    /// A key that can appear in a certificate but cannot be used, with a description of it.
    Unsupported(String),
}

impl KeyKind {
    /// The error describes a key for which Go refuses the whole certificate, even an unused one.
    pub(crate) fn of(key: &SubjectPublicKeyInfo<'_>) -> Result<Self, String> {
        let (parameters, bytes) = (key.algorithm.parameters(), &key.subject_public_key.data);
        let unsupported = |name: &str| Ok(Self::Unsupported(format!("a key of type {name}")));
        match key.algorithm.algorithm.to_id_string().as_str() {
            "1.2.840.113549.1.1.1" => Self::rsa(key).ok_or_else(|| "a malformed RSA key".into()),
            "1.2.840.10045.2.1" if bytes.first() != Some(&UNCOMPRESSED_POINT) => {
                Err("an EC key in compressed form".into())
            }
            "1.2.840.10045.2.1" => match parameters.map(Oid::try_from) {
                Some(Ok(curve)) => Self::curve(&curve),
                _ => Err("an EC key with explicit parameters instead of a named curve".into()),
            },
            "1.3.101.112" if parameters.is_none() && bytes.len() == ED25519_KEY_BYTES => {
                Ok(Self::Ed25519)
            }
            "1.3.101.112" => Err("a malformed Ed25519 key".into()),
            "1.3.101.113" => unsupported("Ed448"),
            "1.2.840.10040.4.1" => unsupported("DSA"),
            "1.2.840.113549.1.1.10" => unsupported("RSA-PSS"),
            other => unsupported(other),
        }
    }

    fn rsa(key: &SubjectPublicKeyInfo<'_>) -> Option<Self> {
        let PublicKey::RSA(rsa) = key.parsed().ok()? else { return None };
        Self::of_rsa(&rsa)
            .filter(|_| key.algorithm.parameters().is_some_and(|it| it.tag() == Tag::Null))
    }

    /// Returns none if the key is malformed.
    pub(crate) fn of_rsa(rsa: &RSAPublicKey<'_>) -> Option<Self> {
        if i32::try_from(rsa.try_exponent().ok()?).is_err() {
            return Some(Self::Unsupported("an RSA key with an exponent above 31 bits".into()));
        }
        let first = rsa.modulus.iter().position(|byte| *byte != 0)?;
        let bits = (rsa.modulus.len() - first) * 8 - rsa.modulus[first].leading_zeros() as usize;
        Some(match RSA_BITS.contains(&bits) {
            true => Self::Rsa,
            false => Self::Unsupported(format!("a {bits}-bit RSA key")),
        })
    }

    fn curve(curve: &Oid<'_>) -> Result<Self, String> {
        let on = |name: &str| format!("an EC key on the curve {name}");
        match curve.to_id_string().as_str() {
            "1.2.840.10045.3.1.7" => Ok(Self::P256),
            "1.3.132.0.34" => Ok(Self::P384),
            "1.3.132.0.35" => Ok(Self::P521),
            "1.3.132.0.33" => Ok(Self::Unsupported(on("P-224"))),
            "1.3.132.0.10" => Err(on("secp256k1")),
            other if other.starts_with("1.3.36.3.3.2.8.1.1.") => Err(on("Brainpool")),
            other => Err(on(other)),
        }
    }

    /// The end of an error message about an unsupported key. The caller puts the key's owner in front of it.
    pub(crate) fn advice(description: &str) -> String {
        format!(
            "has {description}, which is not supported; use an RSA key of 2048 to 8192 bits, \
             or a P-256, P-384, P-521 or Ed25519 key"
        )
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Hash {
    Sha256,
    Sha384,
    Sha512,
}

/// How a certificate is signed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum SignatureKind {
    RsaPkcs1(Hash),
    RsaPss(Hash),
    Ecdsa(Hash),
    Ed25519,
    /// With the name of the algorithm.
    Unsupported(String),
}

impl SignatureKind {
    pub(super) fn of(algorithm: &AlgorithmIdentifier<'_>) -> Self {
        let unsupported = |name: &str| Self::Unsupported(name.into());
        match algorithm.algorithm.to_id_string().as_str() {
            "1.2.840.113549.1.1.11" => Self::RsaPkcs1(Hash::Sha256),
            "1.2.840.113549.1.1.12" => Self::RsaPkcs1(Hash::Sha384),
            "1.2.840.113549.1.1.13" => Self::RsaPkcs1(Hash::Sha512),
            "1.2.840.113549.1.1.10" => Self::pss(algorithm).unwrap_or_else(|| {
                unsupported("RSA-PSS with a salt length or mask that does not match its hash")
            }),
            "1.2.840.10045.4.3.2" => Self::Ecdsa(Hash::Sha256),
            "1.2.840.10045.4.3.3" => Self::Ecdsa(Hash::Sha384),
            "1.2.840.10045.4.3.4" => Self::Ecdsa(Hash::Sha512),
            "1.3.101.112" if algorithm.parameters.is_none() => Self::Ed25519,
            "1.2.840.113549.1.1.4" => unsupported("MD5"),
            "1.2.840.113549.1.1.5" | "1.3.14.3.2.29" | "1.2.840.10045.4.1" => unsupported("SHA-1"),
            "1.2.840.113549.1.1.14" | "1.2.840.10045.4.3.1" => unsupported("SHA-224"),
            "1.2.840.10040.4.3" => unsupported("DSA and SHA-1"),
            "2.16.840.1.101.3.4.3.2" => unsupported("DSA"),
            "1.3.101.113" => unsupported("Ed448"),
            other => match other.strip_prefix("2.16.840.1.101.3.4.3.").map(str::parse) {
                Some(Ok(9..=16_u32)) => unsupported("SHA-3"),
                _ => Self::Unsupported(format!("the algorithm {other}")),
            },
        }
    }

    /// Go accepts RSA-PSS only if the salt is as long as the hash and the mask uses the same hash.
    fn pss(algorithm: &AlgorithmIdentifier<'_>) -> Option<Self> {
        let parameters = RsaSsaPssParams::try_from(algorithm.parameters()?).ok()?;
        let (hash, salt) = match parameters.hash_algorithm_oid().to_id_string().as_str() {
            "2.16.840.1.101.3.4.2.1" => (Hash::Sha256, 32),
            "2.16.840.1.101.3.4.2.2" => (Hash::Sha384, 48),
            "2.16.840.1.101.3.4.2.3" => (Hash::Sha512, 64),
            "1.3.14.3.2.26" => return Some(Self::Unsupported("SHA-1".into())),
            other => return Some(Self::Unsupported(format!("RSA-PSS with the hash {other}"))),
        };
        let mask = parameters.mask_gen_algorithm().ok()?;
        let is_standard = mask.mgf.to_id_string() == MGF1
            && mask.hash == *parameters.hash_algorithm_oid()
            && parameters.salt_length() == salt
            && parameters.trailer_field() == 1;
        is_standard.then_some(Self::RsaPss(hash))
    }

    /// Whether `signature` is a signature of this kind over `message`, made with `key`.
    pub(super) fn verifies(
        &self,
        (kind, key): (&KeyKind, &[u8]),
        message: &[u8],
        signature: &[u8],
    ) -> bool {
        use Hash::{Sha256, Sha384, Sha512};
        let algorithm: &'static dyn VerificationAlgorithm = match (kind, self) {
            (KeyKind::Rsa, Self::RsaPkcs1(Sha256)) => &lc::RSA_PKCS1_2048_8192_SHA256,
            (KeyKind::Rsa, Self::RsaPkcs1(Sha384)) => &lc::RSA_PKCS1_2048_8192_SHA384,
            (KeyKind::Rsa, Self::RsaPkcs1(Sha512)) => &lc::RSA_PKCS1_2048_8192_SHA512,
            (KeyKind::Rsa, Self::RsaPss(Sha256)) => &lc::RSA_PSS_2048_8192_SHA256,
            (KeyKind::Rsa, Self::RsaPss(Sha384)) => &lc::RSA_PSS_2048_8192_SHA384,
            (KeyKind::Rsa, Self::RsaPss(Sha512)) => &lc::RSA_PSS_2048_8192_SHA512,
            (KeyKind::P256, Self::Ecdsa(Sha256)) => &lc::ECDSA_P256_SHA256_ASN1,
            (KeyKind::P256, Self::Ecdsa(Sha384)) => &lc::ECDSA_P256_SHA384_ASN1,
            (KeyKind::P256, Self::Ecdsa(Sha512)) => &lc::ECDSA_P256_SHA512_ASN1,
            (KeyKind::P384, Self::Ecdsa(Sha256)) => &lc::ECDSA_P384_SHA256_ASN1,
            (KeyKind::P384, Self::Ecdsa(Sha384)) => &lc::ECDSA_P384_SHA384_ASN1,
            (KeyKind::P384, Self::Ecdsa(Sha512)) => &lc::ECDSA_P384_SHA512_ASN1,
            (KeyKind::P521, Self::Ecdsa(Sha256)) => &lc::ECDSA_P521_SHA256_ASN1,
            (KeyKind::P521, Self::Ecdsa(Sha384)) => &lc::ECDSA_P521_SHA384_ASN1,
            (KeyKind::P521, Self::Ecdsa(Sha512)) => &lc::ECDSA_P521_SHA512_ASN1,
            (KeyKind::Ed25519, Self::Ed25519) => &lc::ED25519,
            _ => return false,
        };
        UnparsedPublicKey::new(algorithm, key).verify(message, signature).is_ok()
    }
}
