//! Generates `docs/reference/configuration.md` from the flag table, and checks that it is current.

use std::collections::BTreeMap;

use super::table::{self, Flag, Support};
use super::{Config, Source, file};
use crate::util::generated_page;

const INTRODUCTION: &str = "\
Quorra takes the flags, environment variables and config file of etcd 3.4 to 3.7. At startup it logs the main
settings in a line with the message `configuration`.

- Write a flag as `--name value` or `--name=value`, with one dash or two. A boolean flag takes a value only after
  `=`, as in `--enable-v2=false`. If a flag is repeated, the last value counts; `--feature-gates` adds up.
- Each flag has an environment variable: `--data-dir` is `ETCD_DATA_DIR`, and so on. An empty variable counts as
  unset. Setting both a flag and its variable is an error.
- With `--config-file`, all other flags and variables are ignored, with a warning for each.
- A `<DURATION>` is a number with a unit, such as `500ms`, `30s` or `1h30m`. Lists are separated by commas.
- Flags that etcd and `etcdctl` do not have also take days, weeks and years (`30d`, `2w`, `1y`), and sizes with a unit:
  `KB`, `MB` and `GB` are powers of 1000, and `K`, `M`, `G`, `KiB`, `MiB` and `GiB` are powers of 1024.
- Integers are parsed as in Go, so `0x10` is 16 and `010` is 8.
- etcd 3.7 does not read the variables and config keys of removed flags or of Quorra's own flags. Quorra applies a
  valid value, and ignores an invalid one with a warning unless the setting is about security.

## Config file

The file is YAML or JSON, in UTF-8 or in UTF-16 with a byte order mark, and at most 1 MiB. Only its first YAML
document is read. A key is the name of a flag, in any letter case, unless the tables below give another in parentheses.
A duration that is a bare number is in nanoseconds.

An unknown key causes a warning. In a transport-security section it is an error, unless its value is empty or false.
An ignored key or variable that resembles `backup-key-file` is an error if the backup would be stored in plaintext.
If a key is repeated, the last value counts.
";

const EXAMPLE: &str = "\
name: infra1
data-dir: /var/lib/quorra
listen-client-urls: https://10.0.0.1:2379
advertise-client-urls: https://10.0.0.1:2379
listen-peer-urls: https://10.0.0.1:2380
initial-advertise-peer-urls: https://10.0.0.1:2380
initial-cluster: infra1=https://10.0.0.1:2380,infra2=https://10.0.0.2:2380,infra3=https://10.0.0.3:2380
initial-cluster-token: production
enable-v2: false
auto-compaction-retention: 8h
quota-backend-bytes: 8589934592
memory-limit: 12GiB
log-outputs: [stderr]
client-transport-security:
  cert-file: /etc/quorra/server.crt
  key-file: /etc/quorra/server.key
  trusted-ca-file: /etc/quorra/ca.crt
  client-cert-auth: true
peer-transport-security:
  cert-file: /etc/quorra/peer.crt
  key-file: /etc/quorra/peer.key
  trusted-ca-file: /etc/quorra/ca.crt
  client-cert-auth: true
";

fn body() -> String {
    let mut page = format!("{INTRODUCTION}\n```yaml\n{EXAMPLE}```\n");
    let flags = Vec::from_iter(table::all().filter(|flag| current_name(flag).is_none()));
    for section in flags.chunk_by(|one, next| one.support == next.support) {
        let heading = match section[0].support {
            Support::Works(heading) => heading,
            Support::Refused => "Flags that are refused unless they have their default",
            Support::Moot => "Flags that are accepted but have no effect",
        };
        page += &format!("\n## {heading}\n\n");
        if section[0].support == Support::Moot {
            page += &by_reason(section);
        } else {
            page += "Flag | Default | Description\n---|---|---\n";
            page.extend(section.iter().map(row));
        }
    }
    page
}

/// The flag of which this one is a deprecated name.
fn current_name(flag: &Flag) -> Option<&'static str> {
    Some(table::find(flag.text.strip_prefix("Deprecated name of --")?.strip_suffix('.')?)?.name)
}

fn by_reason(flags: &[Flag]) -> String {
    let mut rows: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for flag in flags {
        let name = format!("`--{}`{}", flag.name, config_key(flag));
        rows.entry(description(flag)).or_default().push(name);
    }
    let mut table = String::from("Flags | Reason\n---|---\n");
    table.extend(rows.iter().map(|(reason, names)| format!("{} | {reason}\n", names.join(", "))));
    table
}

fn config_key(flag: &Flag) -> String {
    file::keys::nested_path(flag.name).map(|path| format!(" (`{path}`)")).unwrap_or_default()
}

fn description(flag: &Flag) -> String {
    let (first, rest) = flag.text.trim_end_matches('.').split_at(1);
    format!("{}{rest}.", first.to_uppercase()).replace('*', "\\*").replace('_', "\\_")
}

fn row(flag: &Flag) -> String {
    let usage = match flag.placeholder {
        "" | "BOOL" => format!("--{}", flag.name),
        placeholder => format!("--{} <{placeholder}>", flag.name),
    };
    let mut text = description(flag);
    let deprecated = table::all().filter(|other| current_name(other) == Some(flag.name));
    text.extend(deprecated.map(|other| format!(" Deprecated name: `--{}`.", other.name)));
    let default =
        if flag.default.is_empty() { String::new() } else { format!("`{}`", flag.default) };
    format!("`{usage}`{} | {default} | {text}\n", config_key(flag))
}

#[test]
fn every_flag_is_on_the_page() {
    let page = body();
    for flag in table::all() {
        let is_named = |end| page.contains(&format!("`--{}{end}", flag.name));
        assert!(is_named('`') || is_named(' '), "{}", flag.name);
    }
}

#[test]
fn the_reference_page_is_current() {
    let title = "Configuration reference";
    generated_page::assert_current("configuration.md", title, "server/src/flags", &body());
}

#[test]
fn the_example_is_accepted_without_warnings() {
    let mut warnings = Vec::new();
    let given = file::parse(EXAMPLE.as_bytes(), &mut warnings).expect("it parses");
    let config = Config::read(&given, Source::File, &mut warnings).expect("it is valid");
    assert_eq!(config.memory_bytes_max, Some(12 << 30));
    assert_eq!(warnings, [""; 0]);
}
