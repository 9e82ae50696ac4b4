//! Which certificates, keys and CRLs are accepted, and the words of a refusal.
//! `conformance/certificates` checks many more against a real etcd.

use aws_lc_rs::encoding::AsBigEndian;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rcgen::{
    CertificateRevocationListParams, CustomExtension, KeyIdMethod, RevokedCertParams, SanType,
};

use super::*;
use crate::transport::tls::x509::Certificate;

/// The start of 2030.
const NOW: i64 = 1_893_456_000;
const CA: IsCa = IsCa::Ca(BasicConstraints::Unconstrained);

/// The usual test certificates, plus the CA `legacy_ca` and certificates signed by it that rcgen cannot
/// generate. The added ones are valid until 2126.
fn with_legacy_certificates(test: &str) -> Wardrobe {
    let wardrobe = Wardrobe::new(test);
    for (name, text) in [
        ("legacy_ca", include_str!("legacy_ca.pem")),
        ("version_1", include_str!("version_1_of_intermediate.pem")),
        ("sha_1", include_str!("sha_1.pem")),
        ("rsa_1024", include_str!("rsa_1024.pem")),
    ] {
        fs::write(wardrobe.certificate(name), text).expect("a file");
        fs::write(wardrobe.key(name), text).expect("a file");
    }
    wardrobe
}

/// Verifies the chain in the file `name` as that of a client.
fn verify(wardrobe: &Wardrobe, name: &str, ca: &str) -> Result<(), String> {
    let read = |name| files::authorities(&wardrobe.certificate(name)).expect("a valid file");
    let chain = read(name);
    x509::verify(&chain[0], &chain[1..], &read(ca), x509::Purpose::Client, NOW)
        .map_err(|error| reason(&error))
}

fn critical(oid: &[u64], content: &[u8]) -> CustomExtension {
    let mut extension = CustomExtension::from_oid_content(oid, content.to_vec());
    extension.set_criticality(true);
    extension
}

/// Certificate policies with the single policy 1.2.`last`.
fn policy(last: u8) -> CustomExtension {
    critical(&[2, 5, 29, 32], &[0x30, 6, 0x30, 4, 6, 2, 0x2a, last])
}

#[test]
fn p521_keys_and_sha512_signatures_work_in_both_directions() {
    let wardrobe = Wardrobe::new("tls-p521");
    let key = || KeyPair::generate_for(&rcgen::PKCS_ECDSA_P521_SHA512).expect("a key");
    let (mut ca, ca_key, own_key) = (certificate("big", 2020), key(), key());
    ca.is_ca = CA;
    wardrobe.put("big", &ca.self_signed(&ca_key).expect("good parameters").pem(), &ca_key);
    let own = certificate("own", 2020).signed_by(&own_key, &Issuer::new(ca, ca_key));
    wardrobe.put("own", &own.expect("good parameters").pem(), &own_key);
    for version in [Version::Tls12, Version::Tls13] {
        let protocol = Protocol::new(Some(version), Some(version), &[]).expect("a good choice");
        let side = Settings { protocol, ..wardrobe.settings("own", "big") };
        meet(&side, &side).expect("both trust the CA");
    }
}

#[test]
fn extensions_are_enforced_as_in_go() {
    let wardrobe = Wardrobe::new("tls-extensions");
    let mut root = certificate("root", 2020);
    root.is_ca = CA;
    // Permits URIs in the domain a.org.
    root.custom_extensions =
        vec![critical(&[2, 5, 29, 30], b"\x30\x0b\xa0\x09\x30\x07\x86\x05a.org")];
    let key = KeyPair::generate().expect("a key");
    wardrobe.put("root", &root.self_signed(&key).expect("good parameters").pem(), &key);
    let issuer = Issuer::new(root, key);
    let check = |change: &dyn Fn(&mut CertificateParams)| {
        let mut leaf = certificate("leaf", 2020);
        change(&mut leaf);
        wardrobe.sign("leaf", &leaf, &issuer);
        verify(&wardrobe, "leaf", "root").err().unwrap_or_default()
    };
    let uri = |text: &str| vec![SanType::URI(text.try_into().expect("ASCII"))];
    assert_eq!(check(&|it| it.extended_key_usages = vec![ExtendedKeyUsagePurpose::Any]), "");
    assert_eq!(check(&|it| it.custom_extensions = vec![policy(1)]), "");
    assert_eq!(check(&|it| it.subject_alt_names = uri("spiffe://a.org/x")), "");
    assert_eq!(
        check(&|it| it.subject_alt_names = uri("spiffe://b.org/x")),
        r#"tls: the name constraints of the CA "root" do not allow "spiffe://b.org/x""#
    );
    let refused = check(&|it| it.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth]);
    assert!(refused.ends_with(r#""leaf" does not include clientAuth"#), "{refused}");
    let refused = check(&|it| it.custom_extensions = vec![critical(&[1, 2, 3], &[5, 0])]);
    assert!(refused.contains("unhandled critical extension (1.2.3)"), "{refused}");
}

#[test]
fn a_policy_that_an_intermediate_requires_is_enforced() {
    let wardrobe = Wardrobe::new("tls-policies");
    let (mut middle, key) = (certificate("middle", 2020), KeyPair::generate().expect("a key"));
    middle.is_ca = CA;
    middle.custom_extensions = vec![policy(1), critical(&[2, 5, 29, 36], &[0x30, 3, 0x80, 1, 0])];
    let signed = middle.signed_by(&key, &wardrobe.issue("root", CA, 2020)).expect("it is signed");
    let issuer = Issuer::new(middle, key);
    for (asserted, expected) in [(vec![policy(1)], true), (vec![policy(2)], false), (vec![], false)]
    {
        let mut leaf = certificate("leaf", 2020);
        leaf.custom_extensions = asserted;
        let key = KeyPair::generate().expect("a key");
        let chain = leaf.signed_by(&key, &issuer).expect("it is signed").pem() + &signed.pem();
        wardrobe.put("leaf", &chain, &key);
        assert_eq!(verify(&wardrobe, "leaf", "root").is_ok(), expected);
    }
}

#[test]
fn a_crl_revokes_by_serial_number_whatever_its_issuer() {
    let wardrobe = with_legacy_certificates("tls-crl");
    let (issuer, path) = (wardrobe.issue("other", CA, 2020), wardrobe.path().join("crl"));
    let server = Settings { crl_file: Some(path.clone()), ..wardrobe.settings("own", "legacy_ca") };
    let revoke = |serial: u64| {
        let list = CertificateRevocationListParams {
            this_update: date_time_ymd(2020, 1, 1),
            next_update: date_time_ymd(2021, 1, 1),
            crl_number: 1.into(),
            issuing_distribution_point: None,
            revoked_certs: vec![RevokedCertParams {
                serial_number: serial.into(),
                revocation_time: date_time_ymd(2020, 1, 1),
                reason_code: None,
                invalidity_date: None,
            }],
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let der = list.signed_by(&issuer).expect("good parameters").der().to_vec();
        fs::write(&path, &der).expect("a file");
        der
    };
    let client = wardrobe.settings("version_1", "ca");
    revoke(8);
    meet(&server, &client).expect("version 1, under an intermediate, and not revoked");
    let mut der = revoke(7);
    assert_eq!(refusal(&server, &client), "server: tls: the certificate is revoked");

    // A damaged entry must not turn the list into an empty one.
    let serial = der.windows(4).position(|it| it == [2, 1, 7, 0x17]).expect("the entry");
    der[serial + 3] = 0x04;
    fs::write(&path, der).expect("a file");
    let error = files::revoked_serials(&path).expect_err("its date is not a date");
    assert!(error.ends_with("the CRL is damaged; generate it again"), "{error}");
}

#[test]
fn weak_algorithms_and_damaged_files_are_named_in_refusals_and_at_startup() {
    let wardrobe = with_legacy_certificates("tls-weak");
    let sha_1 = r#"the certificate "old" is signed with SHA-1, which"#;
    let rsa = r#"the certificate "short" has a 1024-bit RSA key, which"#;
    for (name, words) in [("sha_1", sha_1), ("rsa_1024", rsa)] {
        let refused = verify(&wardrobe, name, "legacy_ca").expect_err(name);
        assert!(refused.contains(words), "{refused}");
    }
    let error = ServerTls::new(Listener::Peer, &wardrobe.settings("rsa_1024", "ca"));
    assert!(error.as_ref().is_err_and(|error| error.contains(rsa)), "{error:?}");
    let cut_off = [include_str!("legacy_ca.pem"), "-----BEGIN CERTIFICATE-----\nMIIB\n"].concat();
    fs::write(wardrobe.certificate("cut_off"), cut_off).expect("a file");
    assert_eq!(verify(&wardrobe, "version_1", "cut_off"), Ok(()));
    for (own, ca, words) in [
        ("own", "cut_off", Some(files::DAMAGED)),
        ("sha_1", "ca", Some(sha_1)),
        ("own", "rsa_1024", Some(rsa)),
        ("own", "past", Some("2030-01-01T00:00:00Z is after 2010-01-01T00:00:00Z")),
        ("own", "sha_1", None),
    ] {
        let settings = wardrobe.settings(own, ca);
        let problems = review::problems(&settings, NOW);
        assert_eq!(problems.len(), words.iter().len(), "{problems:?}");
        assert!(words.is_none_or(|words| problems[0].2.contains(words)), "{problems:?}");
    }
}

#[test]
fn a_key_is_read_by_its_content_and_needs_no_public_part() {
    let wardrobe = Wardrobe::new("tls-keys");
    let own = wardrobe.settings("own", "ca");
    let pkcs8 = files::key(&wardrobe.key("own")).expect("it was written").secret_der().to_vec();
    let pair = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, &pkcs8).expect("P-256");
    let scalar = pair.private_key().as_be_bytes().expect("it can be encoded");
    let curve = [0xa0, 10, 6, 8, 0x2a, 0x86, 0x48, 0xce, 0x3d, 3, 1, 7];
    let bare_sec1 = [&[0x30, 49, 2, 1, 1, 4, 32], scalar.as_ref(), &curve].concat();
    let write = |label: &str, der: &[u8]| {
        let text =
            format!("-----BEGIN {label}-----\n{}\n-----END {label}-----", STANDARD.encode(der));
        fs::write(wardrobe.key("own"), text).expect("a file");
    };
    for der in [&pkcs8, &bare_sec1] {
        for label in ["PRIVATE KEY", "RSA PRIVATE KEY", "ECDSA PRIVATE KEY"] {
            write(label, der);
            meet(&own, &own).expect(label);
        }
    }
    write("ENCRYPTED PRIVATE KEY", &pkcs8);
    let error = ServerTls::new(Listener::Peer, &own).expect_err("it is encrypted");
    assert!(error.contains("own.key: the private key is encrypted; decrypt it"), "{error}");
}

/// Certificates are parsed before their sender is authenticated.
#[test]
fn a_damaged_certificate_is_refused_without_a_panic() {
    let wardrobe = Wardrobe::new("tls-damage");
    let mut leaf = certificate("leaf", 2020);
    leaf.is_ca = IsCa::Ca(BasicConstraints::Constrained(1));
    leaf.subject_alt_names.push(SanType::URI("https://a@b:1/%41".try_into().expect("ASCII")));
    leaf.extended_key_usages = vec![ExtendedKeyUsagePurpose::Any];
    let network = b"\x30\x0e\xa1\x0c\x30\x0a\x87\x08\x0a\0\0\0\xff\0\0\0";
    leaf.custom_extensions = vec![policy(1), critical(&[2, 5, 29, 30], network)];
    wardrobe.sign("leaf", &leaf, &wardrobe.issue("root", CA, 2020));
    assert_eq!(verify(&wardrobe, "leaf", "root"), Ok(()));
    let intact = files::certificates(&wardrobe.certificate("leaf")).expect("a file").remove(0);
    let cas = files::authorities(&wardrobe.certificate("root")).expect("a file");
    for position in 0..intact.len() {
        for bits in [0x01, 0x02, 0x20, 0x7f, 0x80, 0xff] {
            let mut damaged = intact.to_vec();
            damaged[position] ^= bits;
            let is_accepted = Certificate::parse(&damaged.into()).is_ok_and(|damaged| {
                x509::verify(&damaged, &[], &cas, x509::Purpose::Client, NOW).is_ok()
            });
            assert!(!is_accepted, "byte {position} ^ {bits:#x}");
        }
    }
}
