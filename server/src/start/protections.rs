//! Summarizes the settings that protect data or access, so that `quorractl doctor` can report
//! `settings-differ` if members disagree.
//!
//! Paths may differ between hosts, so CRLs and CA bundles are summarized by their content. A thread
//! follows those files. Every user may read the summaries, so none depends on a secret.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use quorra_net::statistics::Protections;
use sha2::{Digest, Sha256};

use crate::flags::Config;
use crate::jobs::backup::PARENT_BACKED_UP;
use crate::jobs::tokens::AuthToken;
use crate::storage::disk::Paths;
use crate::system::threads;
use crate::transport::tls::files;

const INTERVAL: Duration = Duration::from_secs(1);
const UNSET: &str = "unset";

/// The summary of each setting, by flag name. Members of different versions are compared, so a summary's text
/// must never change.
type Summaries = BTreeMap<&'static str, String>;
type Summarize = fn(&Path) -> Option<String>;

/// Builds the summaries, and starts a thread that follows any CRL and CA files until the result is dropped.
pub(crate) fn watch(config: &Config) -> io::Result<Protections> {
    let (clients, peers) = (&config.security.clients, &config.security.peers);
    let sources: [(_, _, Summarize); 4] = [
        ("client-crl-file", &clients.crl_file, revoked),
        ("peer-crl-file", &peers.crl_file, revoked),
        ("trusted-ca-file", &clients.trusted_ca_file, trusted),
        ("peer-trusted-ca-file", &peers.trusted_ca_file, trusted),
    ];
    let (mut summaries, mut watched) = (of_flags(config), Vec::new());
    // This member was restored from a cluster that had a backup. Other members omit the key instead of
    // reporting "unset", so it never counts as a difference.
    if Paths::new(&config.data_dir, None).member.join(PARENT_BACKED_UP).exists() {
        summaries.insert("parent-backup-to", "set".into());
    }
    for (flag, path, summarize) in sources {
        summaries.insert(flag, UNSET.into());
        watched.extend(path.clone().map(|path| WatchedFile { flag, path, summarize, stamp: None }));
    }
    summaries.extend(watched.iter_mut().filter_map(WatchedFile::change));
    let summaries = Arc::new(Mutex::new(summaries));
    if !watched.is_empty() {
        let summaries = Arc::downgrade(&summaries);
        threads::spawn("protections", move || {
            while threads::sleep(INTERVAL)
                && let Some(summaries) = summaries.upgrade()
            {
                let changes = Vec::from_iter(watched.iter_mut().filter_map(WatchedFile::change));
                summaries.lock().unwrap_or_else(PoisonError::into_inner).extend(changes);
            }
        })?;
    }
    Ok(Protections::new(move || {
        let summaries = summaries.lock().unwrap_or_else(PoisonError::into_inner);
        summaries.iter().map(|(flag, summary)| format!("{flag}={summary}")).collect()
    }))
}

fn of_flags(config: &Config) -> Summaries {
    let (clients, peers) = (&config.security.clients, &config.security.peers);
    let set = |is_set: bool| if is_set { "set" } else { UNSET }.to_owned();
    let names = |names: &[String]| match names.is_empty() {
        true => UNSET.into(),
        false => fingerprint("listed", names),
    };
    let mut client_urls = config.listen_client_urls.iter().chain(&config.listen_http_urls);
    let has_plaintext = client_urls.any(|url| !url.scheme.is_secure());
    let tokens = match &config.auth_token {
        AuthToken::Simple => "simple".into(),
        AuthToken::Signed(tokens) => format!("jwt with {}", tokens.algorithm),
    };
    let mut summaries = Summaries::from([
        ("audit-log", set(config.audit.is_some())),
        ("auth-token", tokens),
        ("backup-to", set(config.backup.is_some())),
        ("client-cert-allowed-cn", names(&clients.allowed_common_names)),
        ("client-cert-allowed-hostname", names(&clients.allowed_host_names)),
        ("client-cert-auth", clients.client_cert_auth.to_string()),
        ("cors", names(&config.cors)),
        ("enable-v2", config.v2.to_string()),
        ("listen-client-urls", if has_plaintext { "with plaintext" } else { "only TLS" }.into()),
        ("peer-client-cert-auth", peers.client_cert_auth.to_string()),
        ("peer-secret-file", set(config.security.peer_secret_file.is_some())),
        ("peer-skip-client-san-verification", (!peers.checks_address).to_string()),
        ("strict-reconfig-check", config.strict_reconfig_check.to_string()),
        ("unsafe-no-fsync", config.unsynced.to_string()),
        // These lists may rightly differ between members, so only whether they are set is compared.
        ("host-whitelist", set(!config.host_whitelist.is_empty())),
        ("peer-cert-allowed-cn", set(!peers.allowed_common_names.is_empty())),
        ("peer-cert-allowed-hostname", set(!peers.allowed_host_names.is_empty())),
    ]);
    if !clients.is_empty() {
        let is_raised = config.given.iter().any(|it| it == "tls-min-version=TLS1.3");
        summaries.insert("tls-min-version", if is_raised { "TLS1.3" } else { "TLS1.2" }.into());
    }
    if let Some(audit) = &config.audit {
        summaries.insert("audit-level", format!("{:?}", audit.level).to_lowercase());
    }
    // Backup targets and keys are not compared here. The finding `backup-takeover` covers them.
    if let Some(backup) = &config.backup {
        let (kept, hours) = (backup.retention, backup.retention.window.as_secs() / 3_600);
        summaries.extend([
            ("backup-allow-plaintext", backup.allows_plaintext.to_string()),
            ("backup-keep", format!("{hours}h,{}d,{}w", kept.days, kept.weeks)),
            ("backup-key-file", set(backup.key_file.is_some())),
        ]);
    }
    summaries
}

struct WatchedFile {
    flag: &'static str,
    path: PathBuf,
    summarize: Summarize,
    /// The inode, size and change time when it was last read.
    stamp: Option<(u64, u64, i64, i64)>,
}

impl WatchedFile {
    /// The flag and its new summary, if the file has changed. An unreadable or invalid file counts as
    /// unchanged, because the member's TLS also keeps using the previous content.
    fn change(&mut self) -> Option<(&'static str, String)> {
        let status = self.path.metadata().ok()?;
        let stamp = Some((status.ino(), status.len(), status.ctime(), status.ctime_nsec()));
        let summary = (stamp != self.stamp).then(|| (self.summarize)(&self.path))??;
        self.stamp = stamp;
        Some((self.flag, summary))
    }
}

fn revoked(path: &Path) -> Option<String> {
    Some(fingerprint("revoked", &Vec::from_iter(files::revoked_serials(path).ok()?)))
}

fn trusted(path: &Path) -> Option<String> {
    Some(fingerprint("trusted", &files::certificates(path).ok()?))
}

/// The size and a short hash of a set.
fn fingerprint(label: &str, items: &[impl AsRef<[u8]>]) -> String {
    let items: BTreeSet<&[u8]> = items.iter().map(AsRef::as_ref).collect();
    let hash = items.iter().fold(Sha256::new(), |all, it| all.chain_update(Sha256::digest(it)));
    format!("{} {label} ({})", items.len(), base16ct::lower::encode_string(&hash.finalize()[..4]))
}
