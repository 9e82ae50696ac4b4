//! Members inside this process. It counts its threads and descriptors, so it has only one test.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{fs, thread};

use quorra::embed::{Config, Error, Member};
use quorra::transport::client::{self, Request};
use quorra::transport::urls::Url;
use serde_json::{Value, json};

const PATIENCE: Duration = Duration::from_secs(60);

fn wait_for<T>(mut attempt: impl FnMut() -> Result<T, String>) -> T {
    let deadline = Instant::now() + PATIENCE;
    loop {
        match attempt() {
            Ok(value) => return value,
            Err(reason) => assert!(Instant::now() < deadline, "{reason}"),
        }
        thread::sleep(Duration::from_millis(50));
    }
}

fn call(member: &Member, method: &str, body: &Value) -> Value {
    let (path, body) = (format!("/v3/{method}"), body.to_string());
    let request = Request { method: "POST", path: &path, content_type: "", body: body.as_bytes() };
    wait_for(|| {
        let url = Url::parse(&member.client_urls()[0])?;
        let response = client::exchange(&url, &request, PATIENCE).map_err(|it| it.to_string())?;
        let value = serde_json::from_slice(&response.body).ok();
        value.filter(|_| response.status == 200).ok_or_else(|| response.text())
    })
}

fn put(member: &Member, value: &str) {
    call(member, "kv/put", &json!({"key": "a2V5", "value": value}));
}

fn get(member: &Member) -> Value {
    call(member, "kv/range", &json!({"key": "a2V5"}))["kvs"][0]["value"].clone()
}

fn ready(config: Config) -> Member {
    let member = config.start().expect("it starts");
    member.ready(PATIENCE).expect("it becomes ready");
    member
}

fn separate_members_keep_their_own_data(directory: &Path) {
    let [a, b] = ["a", "b"].map(|name| ready(Config::new(directory.join(name))));
    put(&a, "YQ==");
    assert_eq!(get(&b), Value::Null);
    a.stop().expect("it stops");
    put(&b, "Yg==");
    let a = ready(Config::new(directory.join("a")));
    assert_eq!([get(&a), get(&b)], ["YQ==", "Yg=="]);
}

fn a_cluster_restarts_and_removes_members(directory: &Path) {
    let configs = Config::cluster(directory, 3).expect("ports are free");
    let [a, b, c]: [Config; 3] = configs.try_into().expect("three");
    let a = a.start().expect("it starts without the others");
    assert!(matches!(a.ready(Duration::from_millis(50)), Err(Error::Timeout(_))));
    let (b, c) = (ready(b), ready(c));
    put(&a, "YQ==");
    let (config, urls) = (a.config(), a.client_urls().to_vec());
    a.stop().expect("it stops");
    put(&b, "Yg==");
    let a = ready(config);
    assert_eq!((get(&a), a.client_urls()), (json!("Yg=="), &urls[..]));
    let id = call(&c, "maintenance/status", &json!({}))["header"]["member_id"].take();
    call(&b, "cluster/member/remove", &json!({"ID": id}));
    assert!(matches!(c.failure(PATIENCE), Some(Error::Removed)));
    assert!(matches!(c.stop(), Err(Error::Removed)));
    assert!(matches!(Config::cluster(directory, 3), Err(Error::Config(_))));
}

fn optional_threads_end_too(directory: &Path) {
    let config = Config::new(directory.join("secure"))
        .flag("listen-client-urls", "https://127.0.0.1:0")
        .flag("listen-peer-urls", "https://127.0.0.1:0")
        .flag("auto-tls", "true")
        .flag("peer-auto-tls", "true")
        .flag("audit-log", directory.join("audit.log"))
        .flag("backup-to", directory.join("backup"));
    let member = ready(config);
    let address = member.client_urls()[0].replace("https://", "");
    let _in_handshake = TcpStream::connect(&address).expect("it listens");
    member.stop().expect("it stops");
    assert!(TcpStream::connect(&address).is_err());
    let audit = fs::read_to_string(directory.join("audit.log")).expect("it was written");
    assert!(audit.contains(r#""stop""#), "{audit}");

    let source = ready(Config::new(directory.join("source")));
    let copy = Config::new(directory.join("copy")).flag("import-from", &source.client_urls()[0]);
    copy.start().expect("the source runs").stop().expect("it stops");
}

fn failed_starts_have_typed_errors(directory: &Path) {
    let data_dir = directory.join("data");
    let with =
        |name, value: &str| Config::new(&data_dir).flag(name, value).start().expect_err(name);
    assert!(matches!(with("no-such-flag", "1"), Error::Config(it) if it.contains("no-such-flag")));
    assert!(matches!(with("election-timeout", "soon"), Error::Config(_)));
    assert!(matches!(with("proxy", "on"), Error::Config(_)));
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let url = format!("http://{}", taken.local_addr().expect("it is bound"));
    let error = with("listen-client-urls", &url);
    assert!(matches!(error, Error::Listen { cause, .. } if cause.kind() == ErrorKind::AddrInUse));
    assert!(!data_dir.exists());
    assert!(matches!(with("data-dir", "/dev/null/data"), Error::DataDir(_)));
    assert!(matches!(with("listen-client-urls", "https://127.0.0.1:0"), Error::Start(_)));
    let _first = ready(Config::new(&data_dir));
    assert!(matches!(with("name", "second"), Error::Locked(path) if path == data_dir));
}

/// Panics once, on a thread of the backup.
struct PanickingLogger(AtomicBool);

impl log::Log for PanickingLogger {
    fn enabled(&self, _: &log::Metadata<'_>) -> bool {
        true
    }

    fn log(&self, _: &log::Record<'_>) {
        let is_backup = thread::current().name().is_some_and(|name| name.starts_with("backup"));
        assert!(!is_backup || self.0.swap(true, Ordering::Relaxed), "an expected panic");
    }

    fn flush(&self) {}
}

fn a_panic_ends_only_its_member(directory: &Path) {
    static LOGGER: PanickingLogger = PanickingLogger(AtomicBool::new(false));
    log::set_logger(&LOGGER).expect("no member has installed a logger");
    log::set_max_level(log::LevelFilter::Info);
    let other = ready(Config::new(directory.join("other")));
    let config = Config::new(directory.join("data")).flag("backup-to", directory.join("backup"));
    let error = config.start().map_or_else(Some, |member| member.failure(PATIENCE));
    assert!(matches!(&error, Some(Error::Panicked(it)) if it == "an expected panic"), "{error:?}");
    put(&other, "YQ==");
    assert_eq!(get(&other), "YQ==");
}

/// The threads, descriptors, signal handlers and limits of this process. Empty without `/proc`.
fn resources() -> BTreeSet<String> {
    let read = |path: &Path| fs::read_to_string(path).unwrap_or_default();
    let list = |path| fs::read_dir(path).into_iter().flatten().flatten().map(|it| it.path());
    let threads = list("/proc/self/task").map(|it| format!("{it:?} {}", read(&it.join("comm"))));
    let mut all = BTreeSet::from_iter(threads);
    all.extend(list("/proc/self/fd").map(|it| format!("{it:?} {:?}", fs::read_link(&it))));
    let text = read("/proc/self/status".as_ref()) + &read("/proc/self/limits".as_ref());
    let is_kept = |line: &&str| ["SigCgt", "SigIgn", "Max"].iter().any(|it| line.starts_with(it));
    all.extend(text.lines().filter(is_kept).map(String::from));
    all
}

#[test]
fn embedded_members_work_and_leave_nothing_behind() {
    // Tokio opens one socket pair for the life of the process, and glibc installs a signal handler with the
    // first thread.
    let first =
        thread::spawn(|| tokio::runtime::Builder::new_current_thread().enable_all().build());
    drop(first.join());
    let before = resources();
    for scenario in [
        separate_members_keep_their_own_data,
        a_cluster_restarts_and_removes_members,
        optional_threads_end_too,
        failed_starts_have_typed_errors,
        a_panic_ends_only_its_member,
    ] {
        scenario(tempfile::tempdir().expect("a directory").path());
        let left = || Vec::from_iter(&resources() - &before);
        // The kernel may list a thread for a moment after it was joined.
        assert!(left().iter().all(|it| it.contains("/task/")), "{:?}", left());
        wait_for(|| left().pop().map_or(Ok(()), Err));
    }
}
