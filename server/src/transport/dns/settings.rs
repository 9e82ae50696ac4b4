//! Name servers, timeouts and search domains from `/etc/resolv.conf` (resolv.conf(5)).

use std::fs;
use std::net::SocketAddr;
use std::time::Duration;

use domain::resolv::stub::conf::ResolvConf;

use super::DomainName;

/// The upper limits that the C library's resolver puts on these settings.
const SERVERS_MAX: usize = 3;
const TIMEOUT_MAX: Duration = Duration::from_secs(30);
const ATTEMPTS_MAX: usize = 5;

/// The resolver's settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The name servers in query order, at most three.
    pub servers: Vec<SocketAddr>,
    /// The timeout of each query.
    pub timeout: Duration,
    /// How many times the list of servers is tried.
    pub attempts: u32,
}

impl Settings {
    /// Reads `/etc/resolv.conf`. Without that file, the name server is localhost.
    #[must_use]
    pub fn system() -> Self {
        system().0
    }
}

/// The domains that are appended to a name that does not end with a dot.
#[derive(Clone, Debug, Default)]
pub(super) struct Search {
    pub(super) domains: Vec<String>,
    /// A name with at least this many dots is tried as it is before the search domains, not after.
    pub(super) dots: usize,
}

impl Search {
    /// The valid names to query for `name`, in order.
    pub(super) fn candidates(&self, name: &str) -> Vec<DomainName> {
        let domains = self.domains.iter().filter(|_| !name.ends_with('.'));
        let mut names: Vec<_> = domains.map(|domain| format!("{name}.{domain}")).collect();
        let position = if name.matches('.').count() >= self.dots { 0 } else { names.len() };
        names.insert(position, name.to_string());
        names.iter().filter_map(|name| DomainName::vec_from_str(name).ok()).collect()
    }
}

pub(super) fn system() -> (Settings, Search) {
    let text = fs::read("/etc/resolv.conf").unwrap_or_default();
    parse(&String::from_utf8_lossy(&text), &crate::system::os::host_name())
}

/// Without a `search` or `domain` line, the search domain is the domain of the host's own name.
fn parse(text: &str, host_name: &str) -> (Settings, Search) {
    let mut conf = ResolvConf::new();
    let default = host_name.split_once('.').map(|(_, domain)| format!("domain {domain}"));
    for line in default.as_deref().into_iter().chain(text.lines()) {
        // The parser stops at the first line that it does not understand; other resolvers skip it.
        let _skipped = conf.parse(&mut line.as_bytes());
    }
    conf.finalize();
    let ResolvConf { servers, options } = conf;
    let settings = Settings {
        servers: servers.iter().take(SERVERS_MAX).map(|server| server.addr).collect(),
        timeout: options.timeout.clamp(Duration::from_secs(1), TIMEOUT_MAX),
        attempts: options.attempts.clamp(1, ATTEMPTS_MAX) as u32,
    };
    let domains = options.search.as_slice().iter().filter(|domain| !domain.is_root());
    (settings, Search { domains: domains.map(ToString::to_string).collect(), dots: options.ndots })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_read_as_the_system_reads_them() {
        let text = "# ours\n; old\nsearch example.org\nnameserver 10.0.0.1\nnameserver ::1\n\
                    lookup file bind\nnameserver 10.0.0.2\nnameserver 10.0.0.3\n\
                    options ndots:2 timeout:1 attempts:9 rotate\noptions timeout:x\n";
        let settings = parse(text, "").0;
        let servers: Vec<_> = settings.servers.iter().map(ToString::to_string).collect();
        assert_eq!(servers, ["10.0.0.1:53", "[::1]:53", "10.0.0.2:53"]);
        assert_eq!((settings.timeout, settings.attempts), (Duration::from_secs(1), 5));
    }

    #[test]
    fn without_a_server_the_machine_itself_is_asked() {
        let settings = parse("options timeout:99 attempts:0", "").0;
        assert_eq!(settings.servers, [SocketAddr::from(([127, 0, 0, 1], 53))]);
        assert_eq!((settings.timeout, settings.attempts), (Duration::from_secs(30), 1));
    }

    #[test]
    fn search_domains_are_tried_in_the_order_of_go() {
        for (text, name, expected) in [
            ("search x.test test\noptions trust-ad ndots:5", "a.b", "a.b.x.test a.b.test a.b"),
            ("search x.test test", "a.b", "a.b a.b.x.test a.b.test"),
            ("search x.test test", "a.b.", "a.b"),
            ("search x.test\ndomain y.test", "a", "a.y.test a"),
            ("search .", "a", "a"),
            ("", "a", "a.own.test a"),
        ] {
            let names = parse(text, "host.own.test").1.candidates(name);
            let names: Vec<_> = names.iter().map(ToString::to_string).collect();
            assert_eq!(names.join(" "), expected, "{text}");
        }
    }
}
