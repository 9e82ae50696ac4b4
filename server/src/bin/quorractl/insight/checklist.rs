//! The findings about a cluster's setup that no single member can report.

use std::collections::BTreeMap;

use quorra::transport::tls::CertificateSummary;
use quorra::util::shell::quote;
use serde_json::{Value, json};
use time::{Duration, OffsetDateTime};

use super::source::{list, text};
use crate::connect;
use crate::flags::Flags;
use crate::setup::{INSTALL, is_cluster_directory};

const NOTICE: Duration = Duration::days(14);

/// Checks the members' settings. `reports` has each member's name and `Findings` response, and `known` has
/// the findings that `doctor` has collected so far.
pub(super) fn of_settings(reports: &[(String, Value)], known: &[Value]) -> Vec<Value> {
    // The members' names, by flag and by the summary of its value. A member of an earlier version reports no
    // settings, and is not compared.
    let mut settings: BTreeMap<&str, BTreeMap<&str, Vec<&str>>> = BTreeMap::new();
    for (name, report) in reports {
        let pairs = list(&report["protections"]).iter().filter_map(|it| text(it).split_once('='));
        for (flag, summary) in pairs {
            settings.entry(flag).or_default().entry(summary).or_default().push(name);
        }
    }
    let differing = settings.iter().filter(|(_, groups)| groups.len() > 1).map(|(flag, groups)| {
        let groups = groups.iter().map(|(it, names)| format!("{it} on {}", names.join(", ")));
        format!("--{flag}: {}.", Vec::from_iter(groups).join("; "))
    });
    let (evidence, mut findings) = (Vec::from_iter(differing).join(" "), Vec::new());
    if !evidence.is_empty() {
        findings.push(json!({
            "id": "settings-differ", "level": "warn",
            "what": "Members differ in settings that protect data or access", "evidence": evidence,
            "follows": "A protection holds only on the members that have it. Give all the same settings and files.",
            "mend": "",
        }));
    }
    let without_backup = settings.get("backup-to").and_then(|groups| groups.get("unset"));
    let is_reported = known.iter().any(|it| text(&it["id"]).contains("backup"));
    if without_backup.is_some_and(|names| names.len() == reports.len()) && !is_reported {
        let (id, what) = match settings.contains_key("parent-backup-to") {
            true => (
                "restored-without-backup",
                "The restored cluster is not backed up, although its parent was",
            ),
            false => ("no-backup", "The cluster has no continuous backup"),
        };
        findings.push(json!({
            "id": id, "level": "note", "what": what,
            "evidence": "No member that responds has --backup-to.",
            "follows": "Unless you save snapshots, the data cannot be restored after a loss.", "mend": "",
        }));
    }
    findings
}

/// Reports if `--cert` or `--cacert` expires soon. A chain is unusable once any of its certificates has
/// expired, and a CA bundle only once all have.
pub(super) fn of_own_certificate(flags: &Flags<'_>) -> Option<Value> {
    let read = |flag, variable| {
        let path = connect::file(flags, flag, variable)?;
        let mut all = CertificateSummary::read_all(&path).ok()?;
        all.sort_by_key(|it| it.expires);
        Some((path, if flag == "cert" { all.swap_remove(0) } else { all.pop()? }))
    };
    let both = read("cert", "CERT_FILE").into_iter().chain(read("cacert", "CA_FILE"));
    let (path, certificate) = both.min_by_key(|(_, it)| it.expires)?;
    let (level, verb) = match certificate.expires - OffsetDateTime::now_utc() {
        left if left > NOTICE => return None,
        left if left.is_negative() => ("warn", "expired"),
        // More than a third of its lifetime is left, so this short-lived certificate is not due for renewal.
        left if left * 3 > certificate.expires - certificate.begins => ("note", "expires"),
        _ => ("warn", "expires"),
    };
    Some(json!({
        "id": "client-cert-expiry", "level": level,
        "what": format!("A certificate of this client {verb} on {}", certificate.expires.date()),
        "evidence": format!("The certificate file is {}.", path.display()),
        "follows": "No client can connect with it once it has expired. Renew it.", "mend": "",
    }))
}

/// If `--cacert` is in a directory that `quorractl init` has written, adds to the finding the command that
/// fixes it in that directory.
pub(super) fn add_command(finding: &mut Value, flags: &Flags<'_>) {
    let Some(ca) = connect::file(flags, "cacert", "CA_FILE") else { return };
    let Some(directory) = ca.parent().filter(|it| is_cluster_directory(it)) else { return };
    let is_about = |file: &str| text(&finding["evidence"]).contains(&format!("{file}."));
    let own = connect::file(flags, "cert", "CERT_FILE").filter(|path| {
        path.starts_with(directory.join("clients")) && is_about(&path.to_string_lossy())
    });
    // `cert renew` does not extend a CA, so it is suggested only for member and client certificates.
    let (command, needs_install) = match text(&finding["id"]) {
        "settings-differ" => ("settings sync".into(), true),
        "cert-expiry" if is_about("server.crt") || is_about("peer.crt") => {
            ("cert renew --all".into(), true)
        }
        "client-cert-expiry" => {
            let Some(name) = own.as_ref().and_then(|it| it.file_stem()) else { return };
            (format!("cert renew {}", quote(&name.to_string_lossy())), false)
        }
        _ => return,
    };
    let directory = if directory.as_os_str().is_empty() {
        ".".into()
    } else {
        quote(&directory.to_string_lossy())
    };
    finding["mend"] = format!("quorractl {command} --dir {directory}").into();
    if needs_install {
        let follows = text(&finding["follows"]);
        finding["follows"] = format!("{follows} Run this command first. {INSTALL}").into();
    }
}
