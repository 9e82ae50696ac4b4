use super::*;
use crate::flags::{Config, Source};

fn parse(text: &str) -> Result<Given, String> {
    super::parse(text.as_bytes(), &mut Vec::new())
}

fn warnings(text: &str) -> Vec<String> {
    let mut warnings = Vec::new();
    super::parse(text.as_bytes(), &mut warnings).expect(text);
    warnings
}

fn value(text: &str, name: &str) -> Option<String> {
    parse(text).unwrap_or_else(|error| panic!("{text}: {error}")).get(name).cloned()
}

fn error(text: &str) -> String {
    parse(text).expect_err(text)
}

#[test]
fn values_are_what_the_command_line_would_say() {
    let rows = [
        ("name: a", "name", Some("a")),
        ("name: 'a: b'", "name", Some("a: b")),
        ("name:", "name", None),
        ("data-dir: ''", "data-dir", None),
        ("initial-cluster-token: ''", "initial-cluster-token", Some("")),
        ("quota-backend-bytes: 8e9", "quota-backend-bytes", Some("8000000000")),
        ("grpc-keepalive-interval: 5e9", "grpc-keepalive-interval", Some("5000000000ns")),
        ("data-dir: 'ü'# one\nname: \"a#b\"#two", "name", Some("a#b")),
        ("name: 12e3456", "name", Some("12e3456")),
        ("name: !!str 010", "name", Some("010")),
        ("x: &a b\nname: *a", "name", Some("b")),
        ("x: &a {name: b, data-dir: d}\n<<: *a\nname: c", "name", Some("c")),
        ("x: &a {name: b}\n<<: [*a, {name: c}]", "name", Some("b")),
        (
            "log-rotation-config-json: {maxsize: 1, compress: no}",
            "log-rotation-config-json",
            Some(r#"{"compress":false,"maxsize":1}"#),
        ),
        ("name: 7", "name", Some("7")),
        ("enable-v2: false", "enable-v2", Some("false")),
        ("heartbeat-interval: 50", "heartbeat-interval", Some("50")),
        ("quota-backend-bytes: -1", "quota-backend-bytes", Some("-1")),
        ("grpc-keepalive-interval: 5000000000", "grpc-keepalive-interval", Some("5000000000ns")),
        ("grpc-keepalive-interval: 5s", "grpc-keepalive-interval", Some("5s")),
        ("log-outputs: [stderr, /tmp/x]", "log-outputs", Some("stderr,/tmp/x")),
        ("cipher-suites:\n- A\n- B\n", "cipher-suites", Some("A,B")),
        ("proxy: off", "proxy", Some("off")),
        ("enable-v2: off", "enable-v2", Some("false")),
        ("peer-transport-security: {client-cert-auth: Yes}", "peer-client-cert-auth", Some("true")),
        ("{\"name\": \"json\"}", "name", Some("json")),
        ("# nothing\n", "name", None),
    ];
    for (text, name, expected) in rows {
        assert_eq!(value(text, name).as_deref(), expected, "{text}");
    }
}

#[test]
fn the_two_sections_are_flags_of_tls() {
    let text = "client-transport-security:\n  cert-file: c\n  client-cert-auth: true\n\
                peer-transport-security:\n  cert-file: p\n  allowed-cn: n\n  auto-tls: true\n";
    let rows = [
        ("cert-file", "c"),
        ("client-cert-auth", "true"),
        ("peer-cert-file", "p"),
        ("peer-cert-allowed-cn", "n"),
        ("peer-auto-tls", "true"),
    ];
    for (name, expected) in rows {
        assert_eq!(value(text, name).as_deref(), Some(expected), "{name}");
    }
    assert_eq!(value("peer-transport-security:\nname: a", "name").as_deref(), Some("a"));
}

#[test]
fn sockets_discovery_and_names_of_clients_reach_the_configuration() {
    let text = "client-transport-security: {allowed-cn: [a, b]}\n\
                socket-options: {reuse-address: true, reuse-port: false}\n\
                discovery-config: {token: t, client: {endpoints: ['h:1'], dial-timeout: 7000, \
                secure: {cacert: ca}, auth: {username: u, password: p}}}\n";
    assert_eq!(value(text, "socket-reuse-address").as_deref(), Some("true"));
    let given = parse(text).expect("all keys are known");
    let config = Config::read(&given, Source::File, &mut Vec::new()).expect("they make sense");
    assert_eq!(config.security.clients.allowed_common_names, ["a", "b"]);
    let discovery = config.v3_discovery.expect("it was asked for");
    assert_eq!(discovery.endpoints[0].to_string(), "https://h:1");
    assert_eq!((discovery.token.as_str(), discovery.dial_timeout.as_nanos()), ("t", 7000));
    assert_eq!(discovery.user, Some(("u".into(), "p".into())));
    let misplaced = warnings("discovery-config: {client: {cert-file: c}}");
    assert!(misplaced[0].contains("in discovery-config.client"), "{misplaced:?}");
}

#[test]
fn every_error_names_its_line() {
    let rows = [
        ("peer-transport-security:\n  nonsense: 1\n", "unknown key \"nonsense\" in peer", "line 2"),
        ("a: [", "", "line 1"),
        ("name: a\nheartbeat-interval: soon\n", "for heartbeat-interval: parse error", "line 2"),
        ("name: a\npre-vote: maybe\n", "for pre-vote", "line 2"),
        ("name: a\nclient-cert-auth: maybe\n", "for client-cert-auth", "line 2"),
        ("name:\u{a0}a\n", "no-break space", "line 1"),
        ("name: {a: b}\n", "name takes a value", "line 1"),
        ("name: a\nsocket-options: yes", "socket-options must consist of", "line 2"),
        ("name: a\nx: &x [*x]", "alias", "line 2"),
        ("- a\n- b\n", "", "line 1"),
    ];
    for (text, part, line) in rows {
        let error = error(text);
        assert!(error.contains(part) && error.contains(line), "{text}: {error}");
    }
}

#[test]
fn the_sample_of_etcd_is_understood() {
    let given = parse(include_str!("etcd.conf.yml")).expect("the sample");
    assert_eq!(given.get("cipher-suites").map(|list| list.split(',').count()), Some(2));
    assert_eq!(given.get("peer-auto-tls").map(String::as_str), Some("false"));
    assert_eq!(given.get("log-outputs").map(String::as_str), Some("stderr"));
    assert!(!given.contains_key("data-dir"), "nothing stands there");
    assert!(given.len() > 30);
}

#[test]
fn an_unknown_key_is_a_warning_with_a_suggestion() {
    assert_eq!(
        warnings("data_dir: d\nzzz: [1, {a: b}]"),
        [
            "line 1: unknown key \"data_dir\" (did you mean \"data-dir\"?) is ignored.",
            "line 2: unknown key \"zzz\" is ignored."
        ]
    );
}

#[test]
fn an_unknown_tls_key_is_refused_unless_it_is_empty_or_false() {
    for section in ["client-transport-security", "Peer-Transport-Security"] {
        for harmless in ["", "''", "false", "no", "[]"] {
            assert_eq!(warnings(&format!("{section}:\n  ca-file: {harmless}")).len(), 1);
        }
        let error = error(&format!("{section}:\n  ca-file: ca.pem"));
        assert!(
            error.contains("did you mean \"trusted-ca-file\"")
                && error.contains("could weaken TLS"),
            "{error}"
        );
    }
    assert_eq!(value("ClientTLSInfo: {CRLFile: c}", "client-crl-file").as_deref(), Some("c"));
}

#[test]
fn of_two_keys_for_one_flag_the_one_that_etcd_uses_counts() {
    let tls = "client-transport-security";
    for (text, name, expected) in [
        ("name: a\nname: b".into(), "name", Some("b")),
        ("name: a\nname:".into(), "name", None),
        ("pre-vote: maybe\npre-vote: no".into(), "pre-vote", Some("false")),
        ("name: a\nNAME: b".into(), "name", Some("a")),
        (format!("{tls}: {{cert-file: a}}\n{tls}: {{key-file: b}}"), "cert-file", None),
        (format!("cert-file: a\n{tls}: {{cert-file: b}}"), "cert-file", Some("b")),
        (format!("{tls}: {{key-file: b}}\nkey-file: a"), "key-file", Some("b")),
    ] {
        assert_eq!(value(&text, name).as_deref(), expected, "{text}");
        assert!(warnings(&text).iter().any(|warning| warning.contains("set twice")), "{text}");
    }
}

#[test]
fn an_invalid_value_of_a_key_that_etcd_does_not_read_is_a_warning() {
    for (name, expected) in [("ui", None), ("debug", None), ("enable-v2", Some("false"))] {
        let text = format!("{name}: maybe");
        assert_eq!(value(&text, name).as_deref(), expected);
        assert!(warnings(&text)[0].starts_with("line 1: invalid value \"maybe\""), "{name}");
    }
}

#[test]
fn only_the_first_document_is_read() {
    assert_eq!(warnings("# nothing\n"), ["it has no settings, so all defaults are used."]);
    for (text, warning_count) in [
        ("---\nname: a\n---\n", 0),
        ("name: a\n...\n", 0),
        ("name: a\n---\nname: b\n", 1),
        ("name: a\n---\n[", 1),
    ] {
        assert_eq!(value(text, "name").as_deref(), Some("a"), "{text}");
        assert_eq!(warnings(text).len(), warning_count, "{text}");
    }
}

#[test]
fn line_ends_and_encodings_of_other_systems_are_read() {
    let name = |bytes: &[u8]| super::parse(bytes, &mut Vec::new()).map(|it| it["name"].clone());
    for end in ["\n", "\r\n", "\r"] {
        let text = "\u{feff}# comment\nName:\tzürich\t\ndata-dir: d\n".replace('\n', end);
        let utf16 = |unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect();
        for bytes in [text.clone().into_bytes(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            assert_eq!(name(&bytes).as_deref(), Ok("zürich"), "{bytes:?}");
        }
    }
    for bytes in [&b"name: z\xfcrich"[..], b"n\0a\0m\0e\0", b"\xff\xfen"] {
        assert!(name(bytes).is_err_and(|error| error.ends_with("Save it as UTF-8")), "{bytes:?}");
    }
}

#[test]
fn nesting_and_aliases_are_limited() {
    let chain: String = (0..100).map(|at| format!("k{at}: &a{} [*a{at}]\n", at + 1)).collect();
    assert!(error(&format!("k: &a0 x\n{chain}")).contains("nested more than"));
    assert!(error(&"[".repeat(100_000)).contains("line 1"));
    let keys: String = (0..1000).map(|at| format!("k{at}: 1,")).collect();
    let merges = "y: {<<: *x}\n".repeat(101);
    assert!(error(&format!("x: &x {{{keys}}}\n{merges}")).contains("merges more than"));
    let repeated = format!("x: &x {}\nname: [{}]", "a".repeat(10_000), "*x,".repeat(200));
    assert!(error(&repeated).contains("name is longer than"));
}
