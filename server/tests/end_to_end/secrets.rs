//! Plants every kind of secret, and searches every output for them.

use std::fs;
use std::path::Path;
use std::process::Command;

use age::secrecy::ExposeSecret;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use crate::binaries;
use crate::cluster::{Cluster, free_urls};
use crate::debug_bundle::bundle;
use crate::insight::{quorractl, said};
use crate::snapshots::read;

/// Part of every secret whose text the test can choose.
const MARK: &str = "5ecret";
const VARIABLES: [&str; 5] = [
    "ETCD_ROOT_PASSWORD",
    "ETCD_IMPORT_PASSWORD",
    "AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SESSION_TOKEN",
];

/// The texts in which no secret may appear, each with its origin.
#[derive(Default)]
struct Outputs(Vec<(String, Vec<u8>)>);

impl Outputs {
    fn add_files(&mut self, directory: &Path) {
        for entry in fs::read_dir(directory).expect("a directory").flatten() {
            match entry.path() {
                path if path.ends_with("secrets") => {}
                path if path.is_dir() => self.add_files(&path),
                path => self.0.push((path.display().to_string(), fs::read(path).expect("a file"))),
            }
        }
    }

    fn add_diagnostics(&mut self, cluster: &Cluster, login: &str) {
        for path in [
            "/debug/vars",
            "/metrics",
            "/health",
            "/readyz?verbose",
            "/v2/members",
            "/v2/stats/self",
        ] {
            self.0.push((path.into(), cluster.members[0].get(path).expect(path).body.to_vec()));
        }
        let files = bundle(cluster, &format!("--user {login}"));
        assert!(files["1-infra0/settings.json"].contains("--discovery-password"));
        self.0.extend(files.into_iter().map(|(name, text)| (name, text.into())));
        for line in [
            "doctor -w json",
            "member list",
            "endpoint status -w json",
            "import status",
            "history k",
        ] {
            let words = Vec::from_iter(
                ["--debug", "--command-timeout=1s", "--user", login]
                    .into_iter()
                    .chain(line.split(' ')),
            );
            self.0.push((line.into(), quorractl(&cluster.endpoints(), &words).0.into()));
        }
    }

    fn assert_without(&self, secret: &str) {
        for (origin, bytes) in &self.0 {
            if let Some(at) = memchr::memmem::find(bytes, secret.as_bytes()) {
                panic!(
                    "{origin} has a secret: {}",
                    bytes[at.saturating_sub(200)..at + secret.len()].escape_ascii()
                );
            }
        }
    }
}

fn secret_file(cluster: &Cluster, name: &str, content: &str) -> String {
    let directory = cluster.path().join("secrets");
    fs::create_dir_all(&directory).expect("a directory");
    fs::write(directory.join(name), content).expect("a file");
    directory.join(name).display().to_string()
}

/// Starts the only member with debug logging, and with the secrets that it accepts without further setup.
fn start(cluster: &mut Cluster, flags: &[String]) {
    let peer_secret = secret_file(cluster, "peer", "a-long-peer-5ecret");
    // Nothing listens at the URLs of external services. That provokes connection errors, which are searched
    // for secrets too.
    let store = free_urls(1)[0].to_string();
    let member = &mut cluster.members[0];
    member.add_flags(&[
        "--log-level=debug".into(),
        "--bcrypt-cost=4".into(),
        "--discovery-user=finder:inline-5ecret".into(),
        "--discovery-password".into(),
        "discovery-5ecret".into(),
        format!("--peer-secret-file={peer_secret}"),
        format!("--advertise-client-urls=http://u:client-url-5ecret@{}", member.client.address),
        format!("--initial-cluster=infra0=http://u:peer-url-5ecret@{}", member.peer.address),
    ]);
    let mut command = Command::new(binaries::quorra());
    command.envs(VARIABLES.map(|name| (name, format!("{name}-{MARK}"))));
    member.spawn(command.env("AWS_ENDPOINT_URL", store), flags);
}

#[test]
fn no_output_of_a_member_has_a_secret() {
    let (mut cluster, mut outputs) = (Cluster::new("secrets", 1), Outputs::default());
    #[expect(deprecated, reason = "backups accept this kind of key")]
    let backup_key = age::x25519::Identity::generate().to_string();
    let tls = rcgen::generate_simple_self_signed(["localhost".into()]).expect("a certificate");
    let tls_key = tls.signing_key.serialize_pem();
    let file = |name, content: &str| secret_file(&cluster, name, content);
    let flags = [
        format!(
            "--auth-token=jwt,sign-method=HS256,priv-key={}",
            file("jwt", &"jwt-5ecret".repeat(4))
        ),
        format!("--cert-file={}", file("cert", &tls.cert.pem())),
        format!("--key-file={}", file("key", &tls_key)),
        format!("--listen-metrics-urls=https://{}", free_urls(1)[0].address),
        format!("--backup-key-file={}", file("age", backup_key.expose_secret())),
        "--backup-to=s3://bucket/prefix".into(),
        format!("--audit-log={}", cluster.path().join("audit.log").display()),
        "--audit-level=all".into(),
    ];
    start(&mut cluster, &flags);
    cluster.members[0].wait_until_healthy();
    for (line, code) in [
        ("--api 2 user add root:v2-5ecret", 0),
        ("--api 2 auth enable", 0),
        ("--api 2 --user root:v2-5ecret set /k v", 0),
        ("--api 2 --user root:wrong-5ecret set /k v", 4),
        ("--api 2 --user root:v2-5ecret auth disable", 0),
        ("auth enable --create-root --user root:v3-5ecret", 0),
        ("user add app --new-user-password app-5ecret --user root:v3-5ecret", 0),
        ("put k v --user root:v3-5ecret", 0),
        ("put k v --user app:app-5ecret", 1),
        ("put k v --user root:wrong-5ecret", 2),
        ("put k v --auth-jwt-token forged-5ecret", 1),
    ] {
        let printed =
            said(&cluster.endpoints(), &format!("--debug --dial-timeout=30s {line}"), code);
        outputs.0.push((line.into(), printed.into()));
    }
    let login = json!({ "name": "root", "password": "v3-5ecret" });
    let token = read(&cluster.members[0].client, "auth/authenticate", &login);
    let token = token["token"].as_str().expect("a token");
    said(&cluster.endpoints(), &format!("get k --auth-jwt-token {token}"), 0);
    cluster.members[0].wait_for_line(&["backup", "refused"]);
    outputs.add_diagnostics(&cluster, "root:v3-5ecret");
    cluster.members[0].terminate();
    let audit = fs::read_to_string(cluster.path().join("audit.log")).expect("an audit log");
    for method in ["Auth/Authenticate", "Auth/UserAdd", "KV/Put", "PUT /v2/"] {
        assert!(audit.contains(method), "{method} is missing in {audit}");
    }
    outputs.add_files(cluster.path());

    let mut importer = Cluster::new("secrets-import", 1);
    let flags = [
        format!("--import-from=http://{}", free_urls(1)[0].address),
        format!("--import-password-file={}", secret_file(&importer, "import", "import-5ecret")),
    ];
    start(&mut importer, &flags);
    importer.members[0].wait_for_line(&["--import-from has failed"]);
    importer.members[0].kill();
    outputs.add_files(importer.path());

    for flag in [
        "--import-password=typo-5ecret",
        "--import-from=http://u:import-url-5ecret@localhost:1",
        "--listen-client-urls=http://u:no-port-5ecret@localhost",
        "--backup-to=ftp://id:a/5ecret@localhost",
    ] {
        let refusal =
            Command::new(binaries::quorra()).current_dir(cluster.path()).arg(flag).output();
        outputs.0.push((flag.into(), refusal.expect("it starts").stderr));
    }
    let (basic, tls_key) =
        (STANDARD.encode("root:v2-5ecret"), tls_key.lines().nth(1).expect("base64"));
    for secret in [MARK, token, &basic, tls_key, backup_key.expose_secret()] {
        outputs.assert_without(secret);
    }
}
