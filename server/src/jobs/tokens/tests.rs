use std::time::Duration;

use aws_lc_rs::encoding::AsDer;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jsonwebtoken::Algorithm;
use quorra_core::time::WallTime;

use super::*;

fn directory() -> PathBuf {
    std::env::temp_dir().join(format!("quorra-tokens-{}", std::process::id()))
}

/// Generates a key pair for `algorithm`, and returns the paths of the private and the public key.
fn files(name: &str, algorithm: &'static rcgen::SignatureAlgorithm) -> (PathBuf, PathBuf) {
    let pair = rcgen::KeyPair::generate_for(algorithm).expect("a pair can be made");
    let directory = directory();
    std::fs::create_dir_all(&directory).expect("there is room for temporary files");
    let (private, public) =
        (directory.join(format!("{name}.key")), directory.join(format!("{name}.pub")));
    std::fs::write(&private, pair.serialize_pem()).expect("it can be written");
    std::fs::write(&public, pair.public_key_pem()).expect("it can be written");
    (private, public)
}

fn settings(flag: &str) -> SignedTokens {
    match AuthToken::parse(flag) {
        Ok(AuthToken::Signed(settings)) => settings,
        other => panic!("{flag}: {other:?}"),
    }
}

fn now() -> WallTime {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    WallTime(i64::try_from(since.expect("it is later").as_nanos()).expect("it is sooner"))
}

#[test]
fn who_has_a_token_is_known_by_everybody_with_the_public_key() {
    for (method, algorithm) in [
        ("ES256", &rcgen::PKCS_ECDSA_P256_SHA256),
        ("ES384", &rcgen::PKCS_ECDSA_P384_SHA384),
        ("ES512", &rcgen::PKCS_ECDSA_P521_SHA512),
        ("EdDSA", &rcgen::PKCS_ED25519),
        ("RS256", &rcgen::PKCS_RSA_SHA256),
    ] {
        let (private, public) = files(method, algorithm);
        let (private, public) = (private.display(), public.display());
        let flag = format!("jwt,sign-method={method},priv-key={private}");
        let signing = Tokens::new(settings(&flag)).expect("one key is enough");
        let flag = format!("jwt,sign-method={method},pub-key={public},ttl=1m");
        let reading = Tokens::new(settings(&flag)).expect("the other is enough to read");
        let token = signing.sign("ann".into(), 7, now()).expect("there is a key");
        for tokens in [&signing, &reading] {
            let bearer = tokens.read(&token).expect("it was signed with our key");
            assert_eq!((&*bearer.user, bearer.revision), ("ann", 7), "{method}");
        }
        assert_eq!(reading.sign("ann".into(), 7, now()), None, "who can only read signs nothing");
        let past = now() - Duration::from_secs(301);
        let expired = signing.sign("ann".into(), 7, past).expect("there is a key");
        assert_eq!(reading.read(&expired), None);
        let (head, _) = token.rsplit_once('.').expect("it has a signature");
        assert_eq!(reading.read(&format!("{head}.AAAA")), None);
        let (other, _) = files("other", algorithm);
        let mixed =
            format!("jwt,sign-method={method},pub-key={public},priv-key={}", other.display());
        assert!(Tokens::new(settings(&mixed)).is_err(), "they are no pair");
    }
    std::fs::remove_dir_all(directory()).expect("it was made above");
}

#[test]
fn what_is_no_setting_is_told() {
    assert_eq!(AuthToken::parse("simple"), Ok(AuthToken::Simple));
    for flag in [
        "",
        "jwt",
        "jwt,sign-method=RS256",
        "jwt,pub-key=a",
        "jwt,pub-key=a,sign-method=none",
        "jwt,pub-key=a,sign-method=RS256,ttl=0s",
        "jwt,pub-key=a,pub-key=b,sign-method=RS256",
        "jwt,pub-key,sign-method=RS256",
    ] {
        assert!(AuthToken::parse(flag).is_err(), "{flag}");
    }
    let given = settings("jwt,pub-key=a,priv-key=b,sign-method=PS384,ttl=10m");
    assert_eq!(
        (given.algorithm, given.ttl),
        (SignMethod::Standard(Algorithm::PS384), Duration::from_secs(600))
    );
}

/// A JWT that another issuer has signed with the operator's key is valid even if `exp` is missing or
/// fractional.
#[test]
fn what_others_sign_is_read_as_etcd_reads_it() {
    let (private, _) = files("foreign", &rcgen::PKCS_ECDSA_P256_SHA256);
    let flag = format!("jwt,sign-method=ES256,priv-key={}", private.display());
    let tokens = Tokens::new(settings(&flag)).expect("one key is enough");
    let key = std::fs::read(&private).expect("it was written");
    let key =
        keys::private_key(SignMethod::Standard(Algorithm::ES256), &key).expect("it is a key").0;
    let seconds = now().0 / NANOSECONDS;
    let rows = [
        (serde_json::json!({}), true),
        (serde_json::json!({ "exp": seconds as f64 + 60.25 }), true),
        (serde_json::json!({ "exp": seconds - 60 }), false),
        (serde_json::json!({ "nbf": seconds + 60 }), false),
        (serde_json::json!({ "nbf": seconds - 60, "aud": "somebody" }), true),
    ];
    for (mut claims, is_good) in rows {
        claims["username"] = "ann".into();
        claims["revision"] = 3.into();
        let token = encode(&Header::new(Algorithm::ES256), &claims, &key).expect("it is signed");
        assert_eq!(
            tokens.read(&token).map(|bearer| bearer.revision),
            is_good.then_some(3),
            "{claims}"
        );
    }
}

#[test]
fn a_sec1_key_is_read_whatever_its_label_and_a_wrong_curve_is_named() {
    let pair = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).expect("a key");
    let sec1 = STANDARD.encode(pair.private_key().as_der().expect("it can be encoded").as_ref());
    for label in ["EC PRIVATE KEY", "PRIVATE KEY"] {
        let file = format!("-----BEGIN {label}-----\n{sec1}\n-----END {label}-----\n");
        let method = SignMethod::Standard(Algorithm::ES256);
        let (signing, reading) = keys::private_key(method, file.as_bytes()).expect(label);
        let claims = Claims { username: "ann".into(), revision: 1, exp: u64::from(u32::MAX) };
        let token = encode_with(method, &claims, &signing).expect("it is signed");
        assert_eq!(decode_with(method, &token, &reading).expect("it is valid").username, "ann");
        let error = keys::private_key(SignMethod::Es512, file.as_bytes()).err();
        assert_eq!(error.as_deref(), Some("this sign-method needs a P-521 key"));
    }
}
