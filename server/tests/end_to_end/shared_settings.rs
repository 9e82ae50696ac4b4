//! The shared settings of `init`, revocation, and what `doctor` says about a cluster's setup.
//! `conformance/documents` runs `install` and the restore runbook.

use std::fs;
use std::process::Command;

use quorra::flags::{self, Asked, Config};
use serde_json::Value;

use crate::binaries;
use crate::cluster::{Directory, Member, wait_for};
use crate::init::{files, shell, three_ports_in_a_row};

/// The settings and the warnings, or the refusal.
fn read(
    arguments: &[&str],
    variables: &[(&str, &str)],
) -> Result<(Box<Config>, Vec<String>), String> {
    let variables = variables.iter().map(|(name, value)| (name.into(), value.into()));
    let arguments = arguments.iter().map(ToString::to_string).collect();
    match flags::read(arguments, flags::environment(variables).expect("text")) {
        Ok(Asked::Member(config, warnings)) => Ok((config, warnings)),
        other => Err(format!("{other:?}")),
    }
}

#[test]
fn a_change_reaches_both_forms_of_present_and_later_members() {
    let directory = Directory::new("settings-sync");
    let run = |script: &str| shell(&directory, script).expect(script);
    run(
        r#"ctl init a=a.test --backup-to s3://b/p --audit-log "/log/it's \$x"; echo 0123456789abcdef >cluster/s
        printf 'export ETCD_PEER_SECRET_FILE = "s" # new\r\nETCD_CLIENT_CERT_ALLOWED_CN=x\n' >>cluster/settings.env
        ctl settings sync; ctl cert member b=b.test"#,
    );
    assert_eq!(run("ctl settings sync"), "The members' directories are up to date.\n");
    for name in ["a", "b"] {
        let shown = run(&format!(
            "cd cluster/members/{name}; . ./quorra.env; echo $ETCD_AUDIT_LOG; cat member-list ${{ETCD_PEER_SECRET_FILE#/etc/quorra/}}"
        ));
        assert_eq!(
            shown,
            "/log/it's $x\na=https://a.test:2380,b=https://b.test:2380\n0123456789abcdef\n"
        );
        let file = format!(
            "--config-file={}/cluster/members/{name}/quorra.yaml",
            directory.path().display()
        );
        let (config, warnings) = read(&[&file], &[]).expect("it is valid");
        assert!(warnings.is_empty() && config.audit.is_some() && !config.v2, "{warnings:?}");
        assert_eq!(config.security.clients.allowed_common_names, ["x"]);
        assert_eq!(config.backup.expect("a backup").location.to_string(), "s3://b/p");
    }
    let before = files(&directory.path().join("cluster/members"));
    run("cp cluster/settings.env good");
    for (line, reason) in [
        ("ETCD_BACKUP_KEYFILE=s", "plaintext"),
        ("BACKUP_KEY_FILE=s", "is unknown"),
        ("backup-key-file: s", "NAME=VALUE"),
        ("ETCD_BACKUP_KEY_FILE=", "is empty"),
        ("ETCD_BACKUP_KEY_FILE=s", "age-keygen"),
        ("ETCD_AUDITLOG=a", "unrecognized"),
        ("ETCD_AUDIT_LOG=true", "full path"),
        ("ETCD_AUDIT_LOG=$HOME/a", "not expanded"),
        ("ETCD_CLIENT_CRL_FILE=absent", "absent"),
        ("ETCD_FORCE_NEW_CLUSTER=true", "cannot be shared"),
    ] {
        let script = format!("echo '{line}' | cat good - >cluster/settings.env; ctl settings sync");
        let error = shell(&directory, &script).expect_err(line);
        assert!(error.contains(reason), "{line}: {error}");
    }
    shell(&directory, "rm cluster/settings.env; ctl settings sync")
        .expect_err("it is lost, not empty");
    assert!(files(&directory.path().join("cluster/members")) == before);
}

#[test]
fn a_renewal_neither_shortens_nor_revives_a_certificate() {
    let directory = Directory::new("settings-renewal");
    let run = |script: &str| shell(&directory, script).expect(script);
    run(
        "ctl init a=a.test b=b.test --days 3650; ctl cert client app; ctl cert renew app; ctl cert revoke app; ctl cert revoke b",
    );
    let renewed = run("ctl cert renew --all");
    assert_eq!(
        [renewed.matches("It expires on").count(), renewed.matches("Skipped").count()],
        [3, 3]
    );
    run("openssl x509 -checkend 315000000 -in cluster/members/a/peer.crt");
    assert_eq!(run("ctl cert list").matches(" revoked ").count(), 4);
    let verify = "openssl verify -crl_check -CAfile cluster/ca.crt -CRLfile cluster/members/a/shared/client-crl-file";
    run(&format!("{verify} cluster/clients/root.crt"));
    for (script, reason) in [
        (&*format!("{verify} cluster/replaced/clients/app.*"), "certificate revoked"),
        ("ctl cert renew app", "is revoked"),
        ("ctl cert revoke typo", "no member or client"),
        ("ctl cert revoke cluster/ca.crt", "not a member's or client's"),
        (
            "echo ETCD_CLIENT_CRL_FILE=/own >>cluster/members/a/quorra.env; ctl cert revoke root",
            "its own value",
        ),
        ("sed -i /CRL/d cluster/settings.env; ctl settings sync", "names no CRL"),
        (": >cluster/settings.env; ctl settings sync", "has no settings"),
    ] {
        let error = shell(&directory, script).expect_err(script);
        assert!(error.contains(reason), "{script}: {error}");
    }
}

#[test]
fn doctor_reports_an_unfinished_setup_and_a_stale_crl() {
    let directory = Directory::new("settings-doctor");
    let planned = ["a", "b"].map(|name| (name, three_ports_in_a_row()));
    let list = planned.each_ref().map(|(name, urls)| format!("{name}={}", urls[0].address));
    shell(&directory, &format!("ctl init {}; cp -r cluster/members hosts", list.join(" ")))
        .expect("valid");
    let _members = planned.each_ref().map(|(name, urls)| {
        let mut member = Member::new(directory.path(), name, &urls[0], &urls[1]);
        let own = directory.path().join("hosts").join(name);
        member.spawn(
            Command::new(binaries::quorra()).current_dir(own),
            &["--config-file=quorra.yaml".into()],
        );
        member
    });
    let admin = |script: &str| {
        shell(&directory, &format!("quorractl() {{ ctl \"$@\"; }}; . cluster/admin.env; {script}"))
    };
    let doctor = |id: &str, is_expected: bool| {
        wait_for(id, || {
            let report: Value = serde_json::from_str(&admin("ctl doctor -w json").err()?).ok()?;
            // Two members tolerate no failure, which is a warning.
            report["verdict"].as_str()?.strip_prefix("Needs attention: ")?;
            let found = report["findings"].as_array()?.iter().find(|it| it["id"] == id);
            (found.is_some() == is_expected).then(|| found.cloned().unwrap_or_default())
        })
    };
    assert_eq!(doctor("no-backup", true)["level"], "note");
    assert_eq!(doctor("auth-disabled", true)["what"], "Authentication was never enabled");
    admin("ctl user add app --no-password; ctl cert client app").expect("it is open");
    let put = || admin("ctl --cert cluster/clients/app.crt --key cluster/clients/app.key put k v");
    // The advice depends on whether root exists.
    for password in ["ETCDCTL_PASSWORD_FILE=cluster/root.password", ""] {
        let finding = doctor("auth-disabled", true);
        assert_eq!(finding["level"], "note");
        admin(&format!("{password} {}", finding["mend"].as_str().expect("a command")))
            .expect("it works");
        doctor("auth-disabled", false);
        assert!(put().expect_err("it has no role").contains("permission denied"));
        admin("ctl auth disable").expect("root may");
    }
    admin("ctl cert revoke app; cp -r cluster/members/a hosts; cp -r hosts/b/shared cluster/members/b").expect("it exists");
    let finding = doctor("settings-differ", true);
    let follow =
        |finding: &Value| admin(finding["mend"].as_str().expect("a command")).expect("it works");
    follow(&finding);
    let evidence = finding["evidence"].to_string();
    assert!(
        evidence.contains("--client-crl-file: 0 revoked (e3b0c442) on b; 1 revoked"),
        "{evidence}"
    );
    admin("cp -r cluster/members/b hosts; ctl cert renew root --days 2").expect("both exist");
    doctor("settings-differ", false);
    wait_for("the revocation", || put().err());
    assert!(follow(&doctor("client-cert-expiry", true)).contains("root.crt"));
    doctor("client-cert-expiry", false);
}

#[test]
fn an_ignored_key_setting_never_gives_a_plaintext_backup() {
    let directory = Directory::new("settings-key");
    let path = directory.path().join("quorra.yaml");
    let with_file = |text: &str, variables: &[(&str, &str)]| {
        fs::write(&path, format!("backup-to: /b\n{text}")).expect("it is writable");
        read(&[&format!("--config-file={}", path.display())], variables)
    };
    for text in
        ["backup_key_file: k", "bakcup-key-file: k", "backup: {key: k}", "---\nbackup-key-file: k"]
    {
        assert!(with_file(text, &[]).expect_err(text).contains("plaintext"));
        with_file(&format!("backup-allow-plaintext: true\n{text}"), &[]).expect(text);
    }
    assert!(with_file("", &[("ETCD_BACKUP_KEY_FILE", "k")]).is_err());
    for (name, starts) in [
        ("ETCD_BACKUP_KEYFILE", false),
        ("ETCD_BAKUP_KEY", false),
        ("ETCD_BACKUP_KYE", false),
        ("ETCD_BACKUP_ENCRYPTION_KEY", false),
        ("QUORRA_BACKUP_KEY_FILE", false),
        ("ETCD_BACKUP_KEY_FILE", true),
        ("ETCDCTL_BACKUP_KEY_FILE", true),
        ("ETCD_BACKUP_S3_SECRET_KEY", true),
    ] {
        assert_eq!(read(&["--backup-to=/b"], &[(name, "k")]).is_ok(), starts, "{name}");
        read(&[], &[(name, "k")]).expect("there is no backup");
    }
}

#[test]
fn typed_settings_keep_their_meaning() {
    let directory = Directory::new("settings-typed");
    fs::create_dir(directory.path().join("used #2")).expect("it is writable");
    for (typed, meant) in
        [("a\r", "a"), ("a ", "a"), ("a # on nas/1", "a"), ("used #2/a", "used #2/a")]
    {
        let url = |name| format!("file://{}/{name}", directory.path().display());
        let (config, warnings) = read(&[], &[("ETCD_BACKUP_TO", &url(typed))]).expect(typed);
        assert_eq!(
            (config.backup.expect(typed).location.to_string(), warnings.len()),
            (url(meant), 1)
        );
    }
    let (config, _) = read(&[], &[("ETCD_BOOTSTRAP_REQUIRES_ALL_MEMBERS", "yes")]).expect("valid");
    assert!(config.bootstrap_requires_all_members);
    let empty = format!("--data-dir={}/empty", directory.path().display());
    let (config, warnings) =
        read(&[&empty, "--name=a", "--force-new-cluster-on=a"], &[]).expect("valid");
    assert!(!config.force_new_cluster && warnings.concat().contains("has no data"));
}
