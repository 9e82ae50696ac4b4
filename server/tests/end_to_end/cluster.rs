//! Members as processes on free loopback ports, each with its data and its log in one directory.

use std::fs::{self, File};
use std::net::TcpListener;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use quorra::transport::client::{self, ClientError, HttpResponse, Request};
use quorra::transport::tls::ClientTls;
use quorra::transport::urls::{Scheme, Url};
use serde_json::Value;

use crate::binaries;

/// How long anything that must happen may take on a busy machine.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);
/// How long one request may take. It exceeds the member's own request timeout.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);

/// A temporary directory that is deleted when dropped.
pub(crate) struct Directory(PathBuf);

impl Directory {
    pub(crate) fn new(test: &str) -> Self {
        let path = std::env::temp_dir().join(format!("quorra-{test}-{}", std::process::id()));
        // An earlier process with the same PID may have left this directory behind.
        let _absent = fs::remove_dir_all(&path);
        fs::create_dir_all(&path).expect("the system's directory for temporary files takes one");
        Self(path)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        // Cleanup is best effort.
        let _left = fs::remove_dir_all(&self.0);
    }
}

/// Below the ephemeral range, so that an outgoing connection cannot take the port of a stopped member.
const PORTS: Range<u32> = 22_000..32_000;

/// URLs on loopback ports that were free just now; none is given out twice.
pub(crate) fn free_urls(count: usize) -> Vec<Url> {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    // Start at an offset that depends on the PID, so that concurrent test processes try different ports.
    let first = std::process::id().wrapping_mul(101);
    let candidates = std::iter::repeat_with(|| {
        let offset = first.wrapping_add(NEXT.fetch_add(1, Ordering::Relaxed));
        PORTS.start + offset % (PORTS.end - PORTS.start)
    });
    let address = candidates.map(|port| format!("127.0.0.1:{port}"));
    let free = address.filter(|address| TcpListener::bind(address).is_ok());
    let url = |address| Url::parse(&format!("http://{address}")).expect("an address makes a URL");
    free.map(url).take(count).collect()
}

/// Waits until the condition holds, and says what it waited for if it never does.
pub(crate) fn wait_for<T>(what: &str, mut condition: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + PATIENCE;
    loop {
        if let Some(found) = condition() {
            return found;
        }
        assert!(Instant::now() < deadline, "waited {PATIENCE:?} in vain for {what}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// One member, running or not.
pub(crate) struct Member {
    pub(crate) name: String,
    pub(crate) client: Url,
    pub(crate) peer: Url,
    pub(crate) data_dir: PathBuf,
    log: PathBuf,
    flags: Vec<String>,
    /// The TLS settings for requests to its client port, if that uses TLS.
    pub(crate) tls: Option<ClientTls>,
    child: Option<Child>,
}

impl Member {
    /// A member that was never started, with the flags that every member needs.
    pub(crate) fn new(directory: &Path, name: &str, client: &Url, peer: &Url) -> Self {
        let data_dir = directory.join(name);
        let flags = [
            ("--name", name.to_string()),
            ("--data-dir", data_dir.display().to_string()),
            ("--listen-client-urls", client.to_string()),
            ("--advertise-client-urls", client.to_string()),
            ("--listen-peer-urls", peer.to_string()),
            ("--initial-advertise-peer-urls", peer.to_string()),
        ];
        Self {
            name: name.to_string(),
            client: client.clone(),
            peer: peer.clone(),
            log: directory.join(format!("{name}.log")),
            data_dir,
            flags: flags.into_iter().flat_map(|(flag, value)| [flag.to_string(), value]).collect(),
            tls: None,
            child: None,
        }
    }

    /// Appends flags. A later flag overrides an earlier one.
    pub(crate) fn with(mut self, flags: &[&str]) -> Self {
        self.flags.extend(flags.iter().map(|flag| (*flag).to_string()));
        self
    }

    /// The member's flags.
    pub(crate) fn flags(&self) -> &[String] {
        &self.flags
    }

    pub(crate) fn add_flags(&mut self, flags: &[String]) {
        self.flags.extend_from_slice(flags);
    }

    pub(crate) fn start(&mut self) {
        self.start_with(&[]);
    }

    /// Starts the member with additional flags, for this start only.
    pub(crate) fn start_with(&mut self, flags: &[String]) {
        self.spawn(&mut Command::new(binaries::quorra()), flags);
    }

    /// Starts another binary that takes the same flags, such as etcd.
    pub(crate) fn start_as(&mut self, program: &str) {
        self.spawn(&mut Command::new(program), &[]);
    }

    /// Starts the member in this working directory, with the default data directory.
    pub(crate) fn start_in(&mut self, directory: &Path) {
        self.spawn(
            Command::new(binaries::quorra()).current_dir(directory),
            &["--data-dir=".into()],
        );
    }

    /// Starts the member with this open file limit.
    pub(crate) fn start_below(&mut self, descriptors: usize) {
        let limited = format!("ulimit -n {descriptors} && exec \"$0\" \"$@\"");
        let program = ["-c", limited.as_str(), &binaries::quorra()];
        self.spawn(Command::new("sh").args(program), &[]);
    }

    /// Starts the member from a command that already has its program, environment and working directory.
    pub(crate) fn spawn(&mut self, command: &mut Command, flags: &[String]) {
        let log = File::options().create(true).append(true).open(&self.log);
        let child = command
            .args(&self.flags)
            .args(flags)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log.expect("the test's directory takes files"))
            .spawn();
        self.child = Some(child.expect("the binary under test starts"));
    }

    /// `kill -9`.
    pub(crate) fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            // The process may have exited already.
            let _gone = child.kill();
            child.wait().expect("a child can be waited for");
        }
    }

    /// Sends SIGTERM, and returns the exit status.
    pub(crate) fn terminate(&mut self) -> ExitStatus {
        let sent = Command::new("kill").args(["-TERM", &self.process_id().to_string()]).status();
        assert!(sent.is_ok_and(|status| status.success()), "SIGTERM cannot be sent");
        self.wait_for_end()
    }

    /// Waits until the process exits by itself.
    pub(crate) fn wait_for_end(&mut self) -> ExitStatus {
        // The child stays in place meanwhile, so that it is killed if the wait times out.
        let child = self.child.as_mut().expect("the member runs");
        let status =
            wait_for("the process to end", || child.try_wait().expect("a child can be asked"));
        self.child = None;
        status
    }

    pub(crate) fn process_id(&self) -> u32 {
        self.child.as_ref().expect("the member runs").id()
    }

    pub(crate) fn is_running(&self) -> bool {
        self.child.is_some()
    }

    pub(crate) fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Sends a GET request to the client port.
    pub(crate) fn get(&self, path: &str) -> Result<HttpResponse, ClientError> {
        let request = Request { method: "GET", path, content_type: "", body: b"" };
        client::exchange_by(self.tls.as_ref(), &self.client, &request, REQUEST_TIMEOUT)
    }

    /// Waits until a line of its log contains all of these texts.
    pub(crate) fn wait_for_line(&self, texts: &[&str]) {
        let has_all = |line: &str| texts.iter().all(|text| line.contains(text));
        wait_for(&texts.join(" and "), || self.log().lines().any(has_all).then_some(()));
    }

    pub(crate) fn is_healthy(&self) -> bool {
        self.get("/health").is_ok_and(|answer| answer.status == 200)
    }

    pub(crate) fn wait_until_healthy(&self) {
        wait_for(&format!("{} to be healthy", self.name), || self.is_healthy().then_some(()));
    }

    /// Fetches a JSON document from the member. Returns `None` if that fails.
    pub(crate) fn json(&self, path: &str) -> Option<Value> {
        let answer = self.get(path).ok()?;
        serde_json::from_slice(&answer.body).ok()
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            let log = self.log();
            let lines: Vec<_> = log.lines().collect();
            let tail = lines[lines.len().saturating_sub(40)..].join("\n");
            eprintln!("--- the end of the log of {}:\n{tail}", self.name);
        }
    }
}

/// Members that know each other from their flags.
pub(crate) struct Cluster {
    pub(crate) members: Vec<Member>,
    // Declared last, so that it is dropped after the members that write to it.
    directory: Directory,
}

impl Cluster {
    /// A started, healthy cluster.
    pub(crate) fn start(test: &str, size: usize) -> Self {
        let mut cluster = Self::new(test, size);
        cluster.members.iter_mut().for_each(Member::start);
        cluster.members.iter().for_each(Member::wait_until_healthy);
        cluster
    }

    /// A cluster that was never started.
    pub(crate) fn new(test: &str, size: usize) -> Self {
        Self::of(test, free_urls(size * 2))
    }

    /// Like `new`, with https URLs. The caller adds the TLS flags.
    pub(crate) fn secured(test: &str, size: usize) -> Self {
        let secure = |url| Url { scheme: Scheme::Https, ..url };
        Self::of(test, free_urls(size * 2).into_iter().map(secure).collect())
    }

    /// `urls` holds the client URLs, followed by the peer URLs.
    fn of(test: &str, urls: Vec<Url>) -> Self {
        let size = urls.len() / 2;
        let directory = Directory::new(test);
        let (clients, peers) = urls.split_at(size);
        let list: Vec<_> =
            peers.iter().enumerate().map(|(at, url)| format!("infra{at}={url}")).collect();
        let list = list.join(",");
        let member = |(at, (client, peer))| {
            Member::new(directory.path(), &format!("infra{at}"), client, peer).with(&[
                "--initial-cluster",
                &list,
                "--initial-cluster-token",
                "etcd-cluster-1",
                "--initial-cluster-state",
                "new",
            ])
        };
        let members = clients.iter().zip(peers).enumerate().map(member).collect();
        Self { members, directory }
    }

    /// Appends these flags to each member's.
    pub(crate) fn with(mut self, flags: &[&str]) -> Self {
        self.members = self.members.into_iter().map(|member| member.with(flags)).collect();
        self
    }

    /// The directory with the members' data and logs.
    pub(crate) fn path(&self) -> &Path {
        self.directory.path()
    }

    /// All client URLs, as etcdctl takes them.
    pub(crate) fn endpoints(&self) -> String {
        let urls: Vec<_> = self.members.iter().map(|member| member.client.to_string()).collect();
        urls.join(",")
    }

    /// Waits for a running leader, and returns its index.
    pub(crate) fn wait_for_leader(&self) -> usize {
        wait_for("a leader", || {
            let running = self.members.iter().find(|member| member.is_running())?;
            let leader = running.json("/v2/members/leader")?;
            let name = leader["name"].as_str()?;
            self.members.iter().position(|member| member.name == name && member.is_running())
        })
    }
}
