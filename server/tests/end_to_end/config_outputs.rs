//! `config render` preserves its output's permissions, works in a container, and leaves no old copy.

#![cfg(not(portable))]

use std::fs;
use std::process::Command;

use rustix::fs::{XattrFlags, getxattr, setxattr};

use crate::cluster::{Cluster, wait_for};
use crate::config_apply::{check, start, write};
use crate::config_render::{mode, read, wait_for_file};
use crate::{binaries, skipped};

/// Runs a script as the first process of new namespaces, with quorractl as `$0`. Returns its stderr.
fn in_container(cluster: &Cluster, script: &str) -> Option<String> {
    let run = |script| {
        Command::new("timeout")
            .args("-sKILL 120 unshare --map-root-user --mount --pid --kill-child sh -ec".split(' '))
            .arg(script)
            .arg(binaries::quorractl())
            .current_dir(cluster.path())
            .env("ETCDCTL_ENDPOINTS", cluster.endpoints())
            .env("TMPDIR", cluster.path())
            .output()
    };
    if !run("true").is_ok_and(|it| it.status.success()) {
        skipped::report("there are no user namespaces");
        return None;
    }
    let output = run(script).expect("it ran above");
    assert!(output.status.success(), "{output:?}");
    Some(String::from_utf8_lossy(&output.stderr).into())
}

#[test]
fn a_mounted_file_is_written_in_place_and_reloaded_only_after_a_change() {
    let cluster = &Cluster::start("render-mounted", 1);
    for (name, text) in [("t", "{{ vars.v }};"), ("outside", "old text"), ("etc/hosts", "")] {
        write(cluster, name, text);
    }
    let script = r#"
        render() { "$0" config render --template t --var v=$1 --to etc/hosts --reload 'cat outside >>loaded'; }
        mount --bind etc etc; mount --bind outside etc/hosts; render one; render one
        mount -o remount,bind,ro etc/hosts; render two && exit 1
        mount -o remount,bind,rw etc/hosts; mount -o remount,bind,ro etc; render three"#;
    let Some(log) = in_container(cluster, script) else { return };
    assert!(log.contains("is a mount point") && log.contains("directory is not writable"), "{log}");
    assert_eq!(read(cluster, "loaded"), "one;three;");
}

#[test]
fn a_first_process_reaps_orphans() {
    let cluster = &Cluster::start("render-init", 1);
    check(cluster, "put /app/a 1", 0, "OK");
    // `kill -0` also succeeds for a zombie, so this loop ends only if quorractl, as PID 1, reaps the orphan.
    write(cluster, "wait", "pid=$(sleep 0.1 & echo $!); while kill -0 $pid; do sleep 0.1; done");
    for line in ["render --watch --to out --reload '(sh wait; kill $PPID) &'", "exec -- sh wait"] {
        let line = line.replacen(' ', " --prefix /app/ ", 1);
        let log = in_container(cluster, &format!("exec \"$0\" config {line}"));
        assert!(log.is_none_or(|it| it.contains("No such process")));
    }
}

#[test]
fn an_acl_is_kept_and_none_is_gained() {
    const ACCESS: &str = "system.posix_acl_access";
    let cluster = &Cluster::start("render-acl", 1);
    let entries = [
        (1, 6, !0),
        (2, 4, rustix::process::getuid().as_raw()),
        (4, 0, !0),
        (16, 4, !0),
        (32, 0, !0),
    ];
    let words =
        entries.into_iter().flat_map(|(tag, permissions, id)| [tag | (permissions << 16), id]);
    let acl = Vec::from_iter([2].into_iter().chain(words).flat_map(u32::to_le_bytes));
    let set = |name, kind| setxattr(cluster.path().join(name), kind, &acl, XattrFlags::empty());
    for name in ["t", "etc/with", "etc/without"] {
        write(cluster, name, name);
    }
    if set("etc/with", ACCESS) == Err(rustix::io::Errno::NOTSUP) {
        return skipped::report("the file system has no ACLs");
    }
    set("etc", "system.posix_acl_default").expect("our directory");
    for (name, expected) in [("etc/with", &acl[..]), ("etc/without", &[])] {
        check(cluster, &format!("config render --template t --to {name}"), 0, "Wrote");
        let mut found = [0; 100];
        let size = getxattr(cluster.path().join(name), ACCESS, &mut found[..]).unwrap_or(0);
        assert_eq!(&found[..size], expected);
    }
}

#[test]
fn a_candidate_has_the_extension_and_a_tilde_is_refused() {
    let cluster = &Cluster::start("render-names", 1);
    write(cluster, "t", "{}");
    let hook = r#"--check=test "${CANDIDATE##*.}" = json"#;
    assert_eq!(
        start(cluster, "log", "config render --template t --to a.json", &[hook]).exit_code(),
        Some(0)
    );
    check(cluster, "config render --template t --to=~/a", 128, "is not expanded");
    check(cluster, "config export /app/ ~/a", 128, "is not expanded");
}

#[test]
fn replaced_directories_go_even_during_an_outage_or_after_the_exit() {
    let cluster = &mut Cluster::start("render-expiry", 1);
    check(cluster, "put /app/secret old", 0, "OK");
    check(cluster, "config render --prefix /app/ --to once --mode 644", 0, "Wrote");
    let _watcher = start(cluster, "log", "config render --prefix /app/ --to watched --watch", &[]);
    wait_for_file(cluster, "watched/secret", "old");
    let old = ["once", "watched"].map(|it| fs::canonicalize(cluster.path().join(it)).expect(it));
    check(cluster, "put /app/secret new", 0, "OK");
    check(cluster, "config render --prefix /app/ --to once --mode 600", 0, "Wrote");
    assert_eq!(mode(cluster, ".once.quorra-1"), 0o700);
    wait_for_file(cluster, "watched/secret", "new");
    cluster.members[0].kill();
    wait_for("their removal", || old.iter().all(|it| !it.exists()).then_some(()));
    assert_eq!([read(cluster, "once/secret"), read(cluster, "watched/secret")], ["new"; 2]);
}
