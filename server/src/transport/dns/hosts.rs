//! The file `/etc/hosts` (hosts(5)).

use std::net::IpAddr;

/// The text of a hosts file.
pub(crate) struct HostsFile(String);

impl HostsFile {
    /// Reads `/etc/hosts`. As in the C library, a file that cannot be read lists nothing.
    pub(crate) fn system() -> Self {
        Self(String::from_utf8_lossy(&std::fs::read("/etc/hosts").unwrap_or_default()).into_owned())
    }

    /// All names and aliases of an address. The C library returns only the first.
    pub(crate) fn names(&self, address: IpAddr) -> Vec<String> {
        let entries = self.entries().filter(|(listed, _)| listed.to_canonical() == address);
        entries.map(|(_, name)| name.to_string()).collect()
    }

    /// The addresses of a name. As in Go, case and a trailing dot do not matter.
    pub(super) fn addresses(&self, name: &str) -> Vec<IpAddr> {
        let name = name.trim_end_matches('.');
        let is_same = |listed: &str| listed.trim_end_matches('.').eq_ignore_ascii_case(name);
        self.entries().filter(|(_, listed)| is_same(listed)).map(|(address, _)| address).collect()
    }

    fn entries(&self) -> impl Iterator<Item = (IpAddr, &str)> {
        let lines = self.0.lines().filter_map(|line| {
            let mut words = line.split('#').next()?.split_whitespace();
            let address = words.next()?.parse().ok()?;
            Some(words.map(move |name| (address, name)))
        });
        lines.flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hosts_file_gives_all_names_of_an_address() {
        let text = "10.0.0.1 a a.test # b\n10.0.0.2 c\n# 10.0.0.1 d\n10.0.0.1\te.test\n";
        let hosts = HostsFile(text.into());
        assert_eq!(hosts.names([10, 0, 0, 1].into()), ["a", "a.test", "e.test"]);
        assert_eq!(hosts.addresses("A.test."), [IpAddr::from([10, 0, 0, 1])]);
        assert_eq!(["c", "b", "d"].map(|it| hosts.addresses(it).len()), [1, 0, 0]);
    }
}
