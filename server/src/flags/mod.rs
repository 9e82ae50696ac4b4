//! The command line and the environment, as etcd reads them.
//!
//! Flags take one or two dashes, as `--flag value` or `--flag=value`, and booleans need no value. Each flag
//! can be set by an `ETCD_*` variable instead, but not both ways. As in etcd, `--config-file` overrides all
//! flags and variables. A syntax error prints the usage and exits with 2. An invalid configuration prints one
//! line and exits with 1.

mod addresses;
mod backup_key;
#[cfg(test)]
mod compatibility_tests;
mod config;
mod file;
mod gates;
mod help;
mod histories;
mod http_api;
mod logging;
mod operations;
pub mod peer_secret;
#[cfg(test)]
mod reference;
mod replica;
mod security;
mod summary;
mod syntax;
mod table;
mod text;
mod tracing;
mod v3_discovery;
mod values;
mod variables;

use std::collections::BTreeMap;

use clap::{Arg, ArgAction, Command};

#[doc(hidden)]
pub use crate::transport::dns::ServiceRecords;
pub use config::{Config, Discovery, InitialState, ProxyFlags, ProxyMode};
pub use histories::Histories;
pub(crate) use replica::replica_options;
pub use security::Security;
use table::{Flag, Kind, Support};
pub use text::{arguments, environment};
pub use v3_discovery::V3Discovery;

/// What the command line asks for.
#[derive(Debug)]
pub enum Asked {
    /// Run a member with this configuration, and log these warnings.
    Member(Box<Config>, Vec<String>),
    /// Print this text to stdout and exit.
    Text(String),
}

/// Why no member can be started from these flags.
#[derive(Debug, PartialEq, Eq)]
pub struct UsageError {
    /// The process's exit code.
    pub code: u8,
    /// For stderr.
    pub message: String,
}

impl UsageError {
    /// The error for flags that parse but fail validation.
    fn verifying(reason: &str) -> Self {
        let message = format!("error verifying flags, {reason}. See 'quorra --help'.\n");
        Self { code: 1, message }
    }
}

/// The explicitly set values, by flag name. Defaults are not included.
type Given = BTreeMap<&'static str, String>;

/// Where the values come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    /// The arguments and the environment.
    CommandLine,
    /// The config file alone.
    File,
}

/// Parses the arguments (without the program name) and the environment.
pub fn read(
    arguments: Vec<String>,
    environment: impl IntoIterator<Item = (String, String)>,
) -> Result<Asked, UsageError> {
    if let Some(verb @ ("gateway" | "grpc-proxy")) = arguments.first().map(String::as_str) {
        let message = format!(
            "quorra has no {verb} subcommand. Every member accepts every request, so use a TCP \
             load balancer or give clients the URLs of all members.\n"
        );
        return Err(UsageError { code: 1, message });
    }
    if arguments.first().is_some_and(|word| word == "--dev" || word == "-dev") {
        let message = "There is no flag --dev. For a throwaway cluster, run: quorra dev\n".into();
        return Err(UsageError { code: 2, message });
    }
    let matches = match command().try_get_matches_from(normalise(arguments)) {
        Ok(matches) => matches,
        Err(error) => return clap_error(&error),
    };
    if let Some(argument) = matches.get_one::<String>("arguments") {
        return Err(UsageError::verifying(&format!("'{argument}' is not a valid flag")));
    }
    if matches.get_flag("short-help") {
        return Ok(Asked::Text(help::SHORT.to_owned()));
    }
    if matches.get_flag("man") {
        return Ok(Asked::Text(help::manual(&command())));
    }
    if matches.get_flag("version") {
        return Ok(Asked::Text(version()));
    }
    let mut given = Given::new();
    for flag in table::all() {
        let Some(values) = matches.get_many::<String>(flag.name) else { continue };
        given.insert(flag.name, combined(flag, values.map(String::as_str).collect()));
    }
    let mut warnings = Vec::new();
    let (environment, mut foreign): (Vec<_>, Vec<_>) =
        environment.into_iter().partition(|(name, value)| is_ours(name, value));
    foreign.retain(|(name, value)| !value.is_empty() && backup_key::is_misspelling(name));
    let flags = given.iter().filter(|it| !it.1.is_empty()).map(|it| format!("--{}", it.0));
    let names =
        Vec::from_iter(flags.chain(environment.iter().chain(&foreign).map(|it| it.0.clone())));
    let file = config_file(&given, &environment);
    let source = match &file {
        Some(path) => {
            warn_of_ignored(path, &given, &environment, &mut warnings);
            given =
                file::read(path, &mut warnings).map_err(|reason| UsageError::verifying(&reason))?;
            Source::File
        }
        None => {
            variables::add(&mut given, environment, &mut warnings)?;
            Source::CommandLine
        }
    };
    drop_unused_v2_discovery(
        &mut given,
        matches.contains_id("discovery") && source == Source::CommandLine,
        &mut warnings,
    );
    check_support(&given, &mut warnings)?;
    backup_key::check(&given, &names).map_err(|error| UsageError::verifying(&error.to_string()))?;
    warn_of_spellings(&given, &mut warnings);
    let mut config = Config::read(&given, source, &mut warnings)
        .map_err(|reason| UsageError::verifying(&reason))?;
    config.force_new_cluster |= histories::is_chosen_survivor(&given, &config, &mut warnings);
    Ok(Asked::Member(Box::new(Config { file: file.map(Into::into), ..config }), warnings))
}

/// A flag's key in a config file, as a dotted path such as `client-transport-security.cert-file`.
#[must_use]
pub fn config_file_key(flag: &str) -> String {
    file::keys::nested_path(flag).unwrap_or_else(|| flag.into())
}

/// The value of a flag that may have been repeated. The last one counts, with etcd's exceptions:
/// feature gates add up, and an empty list of URLs does not replace an earlier one.
fn combined(flag: Flag, mut values: Vec<&str>) -> String {
    if flag.name == "feature-gates" {
        return values.join(",");
    }
    values.retain(|value| flag.kind != Kind::Urls || !value.is_empty());
    values.pop().unwrap_or_default().to_string()
}

/// The output of `--version`. The first line matches etcd's, because scripts parse it.
fn version() -> String {
    format!(
        "etcd Version: {}\nquorra Version: {}\nOS/Arch: {}/{}\nGit SHA: {}\nFormat Level: {}\n",
        quorra_net::api::VERSION,
        env!("CARGO_PKG_VERSION"),
        std::env::consts::OS,
        std::env::consts::ARCH,
        crate::COMMIT,
        quorra_core::format::Level::CURRENT,
    )
}

/// Rewrites Go-style flags as `--flag=value`, which is unambiguous even if the value starts with a dash.
fn normalise(arguments: Vec<String>) -> Vec<String> {
    let mut normal = vec!["quorra".to_string()];
    let mut arguments = arguments.into_iter().peekable();
    while let Some(argument) = arguments.next() {
        let Some(name) = argument.strip_prefix("--").or_else(|| argument.strip_prefix('-')) else {
            normal.push(argument);
            continue;
        };
        if name.is_empty() {
            normal.push(argument);
            continue;
        }
        let name = match name.strip_prefix("version=").and_then(syntax::boolean) {
            Some(false) => continue,
            Some(true) => "version",
            None if name == "h" => "short-help",
            None => name,
        };
        let value = match table::find(name).map(|flag| flag.kind) {
            None | Some(Kind::Bool) => None,
            Some(Kind::Ignored) => arguments.next_if(|next| !next.starts_with('-')),
            Some(_) => arguments.next(),
        };
        match value {
            Some(value) => normal.push(format!("--{name}={value}")),
            None => normal.push(format!("--{name}")),
        }
    }
    normal
}

fn command() -> Command {
    let working = table::all().filter(|flag| matches!(flag.support, Support::Works(_))).count();
    Command::new("quorra")
        .about(help::ABOUT)
        .disable_help_flag(true)
        .arg(
            Arg::new("help").long("help").action(ArgAction::Help).help("Print all flags and exit."),
        )
        .arg(Arg::new("short-help").long("short-help").action(ArgAction::SetTrue).hide(true))
        .arg(
            Arg::new("man")
                .long("man")
                .action(ArgAction::SetTrue)
                .help("Print the man page and exit."),
        )
        .override_usage("quorra [FLAGS]")
        .args_override_self(true)
        .next_line_help(true)
        .after_help(help::notes())
        .args(table::all().enumerate().map(|(order, flag)| argument(flag, order)))
        .arg(
            Arg::new("version")
                .long("version")
                .action(ArgAction::SetTrue)
                .display_order(working)
                .help("Print the version and exit."),
        )
        .arg(Arg::new("arguments").num_args(0..).hide(true))
}

fn argument(flag: Flag, order: usize) -> Arg {
    let argument = Arg::new(flag.name)
        .long(flag.name)
        .action(ArgAction::Append)
        .require_equals(true)
        .display_order(order)
        .value_name(if flag.placeholder.is_empty() { "VALUE" } else { flag.placeholder })
        .value_parser(move |value: &str| flag.kind.check(value).map(|()| value.to_string()));
    let argument = match flag.kind {
        Kind::Bool | Kind::Ignored => argument.num_args(0..=1).default_missing_value("true"),
        _ => argument.num_args(1),
    };
    match flag.support {
        Support::Works(heading) => argument.help_heading(heading).help(help::of_flag(flag)),
        Support::Refused | Support::Moot => argument.hide(true),
    }
}

fn clap_error(error: &clap::Error) -> Result<Asked, UsageError> {
    let text = error.render().to_string();
    if error.kind() == clap::error::ErrorKind::DisplayHelp {
        return Ok(Asked::Text(text));
    }
    // clap suggests `--` before an unknown flag, but the server takes no arguments.
    let paragraphs = text.split_inclusive("\n\n").filter(|it| !it.starts_with("  tip: to pass"));
    Err(UsageError { code: 2, message: paragraphs.collect() })
}

/// Whether a variable is meant for a member. `ETCDCTL_*` variables are often set in the same environment.
fn is_ours(name: &str, value: &str) -> bool {
    name.starts_with("ETCD_") && !name.starts_with("ETCDCTL_") && !value.is_empty()
}

/// The path of the config file, if any. As in etcd, the flag overrides the variable.
fn config_file(given: &Given, environment: &[(String, String)]) -> Option<String> {
    let flag = given.get("config-file").filter(|path| !path.is_empty()).cloned();
    let variable = environment.iter().find(|(name, _)| name == "ETCD_CONFIG_FILE");
    flag.or_else(|| variable.map(|(_, path)| path.clone()))
}

/// Warns about each flag and variable that is ignored because of the config file.
fn warn_of_ignored(
    path: &str,
    given: &Given,
    environment: &[(String, String)],
    warnings: &mut Vec<String>,
) {
    let flags = given.keys().filter(|name| **name != "config-file").map(|name| format!("--{name}"));
    let variables = environment.iter().map(|(name, _)| name.clone());
    let variables = variables.filter(|name| name != "ETCD_CONFIG_FILE");
    for ignored in flags.chain(variables) {
        warnings.push(format!(
            "{ignored} is ignored, because all settings come from the config file {path}"
        ));
    }
}

/// Ignores a leftover `ETCD_DISCOVERY` or `discovery` config key if another bootstrap method is set, as etcd
/// 3.7 does, which has no v2 discovery. `--discovery` on the command line is still a conflict.
fn drop_unused_v2_discovery(given: &mut Given, is_flag: bool, warnings: &mut Vec<String>) {
    let values = values::Values(given);
    let other =
        ["initial-cluster", "discovery-srv", "discovery-endpoints"].into_iter().find(|name| {
            match *name {
                "initial-cluster" => !addresses::listed_members(&values).is_empty(),
                name => !values.text(name).is_empty(),
            }
        });
    if let Some(other) = other
        && !is_flag
        && given.remove("discovery").is_some()
    {
        warnings.push(format!("the discovery URL is ignored, because {other} is set too."));
    }
}

/// Warns of values that are accepted as in etcd, but are easy to misread.
fn warn_of_spellings(given: &Given, warnings: &mut Vec<String>) {
    for flag in table::all() {
        let Some(text) = given.get(flag.name) else { continue };
        if flag.kind == Kind::Urls {
            addresses::warn_of_odd_urls(flag.name, text, warnings);
        }
        if matches!(flag.placeholder, "PATH" | "DIR" | "FILE") && text.starts_with("~/") {
            warnings.push(format!(
                "--{}={text} is below a directory named ~, because ~ is not expanded. Give the full path.",
                flag.name
            ));
        }
        if flag.kind == Kind::Number
            && let (Some(number), Ok(decimal)) = (syntax::integer(text), text.parse::<i64>())
            && number != decimal
        {
            warnings.push(format!(
                "--{}={text} begins with 0, so it is octal and means {number}, as in etcd. Remove \
                 the leading zeros for a decimal number.",
                flag.name
            ));
        }
    }
}

/// Rejects or warns about unsupported flags, so that none is silently ignored.
fn check_support(given: &Given, warnings: &mut Vec<String>) -> Result<(), UsageError> {
    for flag in table::all() {
        let Some(value) = given.get(flag.name).filter(|value| *value != flag.default) else {
            continue;
        };
        match flag.support {
            Support::Works(_) => {}
            Support::Refused => {
                let reason = format!("--{}={value} is not supported: {}", flag.name, flag.text);
                return Err(UsageError::verifying(&reason));
            }
            Support::Moot => {
                let (name, reason) = (flag.name, flag.text);
                warnings.push(format!("--{name}={value} has no effect in quorra: {reason}."));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_line(line: &str, environment: &[(&str, &str)]) -> Result<Asked, UsageError> {
        let arguments = line.split_whitespace().map(str::to_string).collect();
        let owned = |&(name, value): &(&str, &str)| (name.to_string(), value.to_string());
        read(arguments, environment.iter().map(owned))
    }

    fn config(line: &str, environment: &[(&str, &str)]) -> Config {
        match read_line(line, environment) {
            Ok(Asked::Member(config, _)) => *config,
            other => panic!("{line}: {other:?}"),
        }
    }

    fn refusal(line: &str, environment: &[(&str, &str)]) -> (u8, String) {
        let refusal = read_line(line, environment).expect_err(line);
        (refusal.code, refusal.message)
    }

    #[test]
    fn go_spellings_mean_the_same() {
        for line in ["--name a", "-name a", "--name=a", "-name=a", "--name b --name a"] {
            assert_eq!(config(line, &[]).name, "a", "{line}");
        }
        assert_eq!(config("--name -a", &[]).name, "-a", "a value may begin with a dash");
        for (line, v2) in [
            ("", true),
            ("--enable-v2", true),
            ("-enable-v2=false", false),
            ("--enable-v2=F", false),
            ("--enable-v2=1", true),
        ] {
            assert_eq!(config(line, &[]).v2, v2, "{line}");
        }
    }

    #[test]
    fn the_environment_counts_but_never_beside_the_flag() {
        assert_eq!(config("", &[("ETCD_NAME", "e")]).name, "e");
        assert_eq!(config("--name f", &[("ETCD_NAME", "")]).name, "f");
        assert!(!config("", &[("ETCD_ENABLE_V2", "false")]).v2);
        let (code, message) = refusal("--name f", &[("ETCD_NAME", "e")]);
        assert_eq!(code, 1);
        assert_eq!(
            message,
            "conflicting environment variable \"ETCD_NAME\" is shadowed by corresponding \
             command-line flag (either unset environment variable or disable flag)\n"
        );
    }

    #[test]
    fn what_has_no_effect_is_said() {
        let environment = [("ETCD_NONSENSE", "1"), ("ETCDCTL_API", "3"), ("HOME", "/")];
        let Ok(Asked::Member(_, warnings)) = read_line("--max-wals 7", &environment) else {
            panic!("a warning must not stop the member");
        };
        assert_eq!(
            warnings,
            [
                "unrecognized environment variable ETCD_NONSENSE",
                "--max-wals=7 has no effect in quorra: old WAL and snapshot files are deleted as soon \
                 as they are no longer needed."
            ]
        );
    }

    #[test]
    fn a_config_file_stands_for_everything_else() {
        let path = std::env::temp_dir().join(format!("quorra-{}.yml", std::process::id()));
        std::fs::write(&path, "name: f\nlisten-client-urls: http://127.0.0.1:1\n").expect("a file");
        let path = path.to_str().expect("a path in UTF-8");
        let environment = [("ETCD_CONFIG_FILE", path), ("ETCD_ENABLE_V2", "false")];
        let Ok(Asked::Member(config, warnings)) = read_line("--name g", &environment) else {
            panic!("the file is good");
        };
        let ignored = |what| {
            format!("{what} is ignored, because all settings come from the config file {path}")
        };
        assert_eq!(warnings, [ignored("--name"), ignored("ETCD_ENABLE_V2")]);
        assert_eq!((config.name.as_str(), config.v2), ("f", true));
        std::fs::remove_file(path).expect("the file goes");
        let (code, message) = refusal("--config-file /nonexistent/f.yml", &[]);
        assert_eq!(code, 1);
        assert!(message.contains("cannot read the config file /nonexistent/f.yml"), "{message}");
    }

    #[test]
    fn nonsense_is_refused_with_etcds_words_and_codes() {
        let verifying = [
            ("false", "'false' is not a valid flag"),
            ("--enable-v2 false", "'false' is not a valid flag"),
            (
                "--listen-client-urls http://127.0.0.1:1",
                "--advertise-client-urls is required when --listen-client-urls is set explicitly",
            ),
            (
                "--listen-peer-urls http://example.com:1",
                "expected IP in URL for binding (http://example.com:1)",
            ),
            (
                "--election-timeout 400",
                "--election-timeout[400ms] should be at least as 5 times as \
                 --heartbeat-interval[100ms]",
            ),
            (
                "--election-timeout 60000",
                "--election-timeout[60000ms] is too long, and should be set less than 50000ms",
            ),
            (
                "--discovery http://h/t --initial-cluster a=http://h:1",
                "multiple discovery or bootstrap flags are set. Choose one of \"initial-cluster\", \
                 \"discovery\" or \"discovery-srv\"",
            ),
            (
                "--discovery http://h/t --discovery-srv example.org",
                "multiple discovery or bootstrap flags are set. Choose one of \"initial-cluster\", \
                 \"discovery\" or \"discovery-srv\"",
            ),
            (
                "--discovery http://h/t --discovery-fallback exit \
                 --listen-client-urls http://127.0.0.1:1",
                "--advertise-client-urls is required when --listen-client-urls is set explicitly",
            ),
            ("--discovery-token t", "both --discovery-token and --discovery-endpoints must be set"),
            (
                "--discovery-token t --discovery-endpoints h:1 --initial-cluster a=http://h:1",
                "multiple discovery or bootstrap flags are set. Choose one of \"initial-cluster\", \
                 \"discovery\" or \"discovery-srv\"",
            ),
            (
                "--enable-discovery-service --enable-v2=false",
                "--enable-discovery-service needs --enable-v2, because it stores its tokens in \
                 the v2 store",
            ),
            ("--heartbeat-interval 0", "--heartbeat-interval must be >0 (set to 0ms)"),
            (
                "--cipher-suites TLS_RSA_WITH_RC4_128_SHA --tls-min-version TLS1.3",
                "cipher suites cannot be configured when only TLS1.3 is enabled",
            ),
            (
                "--tls-max-version TLS1.1",
                "unexpected TLS version \"TLS1.1\" (must be one of: TLS1.2, TLS1.3)",
            ),
            (
                "--peer-auto-tls --peer-cert-allowed-cn a --peer-cert-allowed-hostname b",
                "AllowedCN and AllowedHostname are mutually exclusive (cn=\"a\", hostname=\"b\")",
            ),
            (
                "--enable-distributed-tracing --distributed-tracing-sampling-rate 1000001",
                "tracing sampling rate must be from 0 to 1000000",
            ),
        ];
        for (line, reason) in verifying {
            let message = format!("error verifying flags, {reason}. See 'quorra --help'.\n");
            assert_eq!(refusal(line, &[]), (1, message), "{line}");
        }
    }

    #[test]
    fn discovery_takes_the_place_of_the_default_cluster() {
        let by_url = config("--discovery http://h/t --listen-client-urls http://127.0.0.1:1", &[]);
        let proxy = None;
        let expected = Discovery { url: "http://h/t".into(), proxy, falls_back: true };
        assert_eq!((by_url.discovery, by_url.initial_cluster.as_str()), (Some(expected), ""));
        let by_name = config("--discovery-srv h.org", &[("ETCD_DISCOVERY_SRV_NAME", "n")]);
        let expected = ServiceRecords { domain: "h.org".into(), name: "n".into() };
        assert_eq!(
            (by_name.service_records, by_name.initial_cluster.as_str()),
            (Some(expected), "")
        );
    }

    #[test]
    fn what_cannot_be_read_is_exit_code_2_with_the_usage() {
        for (line, part) in [
            ("--nonsense", "'--nonsense'"),
            ("--nam x", "'--name'"),
            ("--heartbeat-interval abc", "parse error"),
            ("--cors x", "'--cors=<ORIGINS>'"),
            ("--initial-cluster-state old", "initial-cluster-state"),
            ("--listen-peer-urls ftp://a:1", "URL scheme must be http, https, unix, or unixs"),
            ("--name", "--name"),
        ] {
            let (code, message) = refusal(line, &[]);
            assert_eq!(code, 2, "{line}");
            assert!(message.contains(part), "{line}: {message}");
        }
    }

    #[test]
    fn help_and_version_go_to_stdout() {
        for (line, part) in [
            ("--help", "--initial-cluster-state"),
            ("--man", ".TP\n\\fB\\-\\-data\\-dir"),
            ("-h", "quorractl doctor"),
            ("--version", "etcd Version: 3.7"),
        ] {
            let Ok(Asked::Text(text)) = read_line(line, &[]) else {
                panic!("{line} must print and exit");
            };
            assert!(text.contains(part), "{line}: {text}");
        }
    }
}
