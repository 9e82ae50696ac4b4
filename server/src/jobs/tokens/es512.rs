//! JWTs signed with ES512 (ECDSA on P-521), the only sign method of etcd that jsonwebtoken lacks.

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{
    ECDSA_P521_SHA512_FIXED, ECDSA_P521_SHA512_FIXED_SIGNING, EcdsaKeyPair, UnparsedPublicKey,
};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use jsonwebtoken::{DecodingKey, EncodingKey, get_current_timestamp};
use serde_json::Value;

use super::{Claims, Shown};

const HEADER: &str = r#"{"alg":"ES512","typ":"JWT"}"#;

pub(super) fn encode(claims: &Claims, key: &EncodingKey) -> Option<String> {
    let claims = serde_json::to_vec(claims).ok()?;
    let message = format!("{}.{}", BASE64.encode(HEADER), BASE64.encode(claims));
    let key = EcdsaKeyPair::from_pkcs8(&ECDSA_P521_SHA512_FIXED_SIGNING, key.as_bytes()).ok()?;
    let signature = key.sign(&SystemRandom::new(), message.as_bytes()).ok()?;
    Some(format!("{message}.{}", BASE64.encode(signature)))
}

/// The claims of a token that has a valid signature and is valid now.
pub(super) fn decode(token: &str, key: &DecodingKey) -> Option<Shown> {
    let (message, signature) = token.rsplit_once('.')?;
    let key = UnparsedPublicKey::new(&ECDSA_P521_SHA512_FIXED, key.try_get_as_bytes().ok()?);
    key.verify(message.as_bytes(), &BASE64.decode(signature).ok()?).ok()?;
    let json = |part| serde_json::from_slice::<Value>(&BASE64.decode(part).ok()?).ok();
    let (header, claims) = message.split_once('.')?;
    let (header, claims) = (json(header)?, json(claims)?);
    let now = get_current_timestamp() as f64;
    let time = |name| claims.get(name).map_or(Some(now), Value::as_f64);
    let is_valid = header["alg"] == "ES512" && time("nbf")? <= now && now <= time("exp")?;
    serde_json::from_value(claims).ok().filter(|_| is_valid)
}
