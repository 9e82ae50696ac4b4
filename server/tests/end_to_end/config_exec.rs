//! `config exec` gives a program its variables, and stops it only for a valid change.

use rustix::process::Signal;

use crate::catalog::send;
use crate::cluster::Cluster;
use crate::config_apply::{check, start, write};
use crate::config_render::{read, wait_for_file, wipe};

#[test]
fn keys_become_variables() {
    let cluster = &Cluster::start("exec-variables", 1);
    for pair in
        ["/a/db/pool-size 1\n", "/a/x first", "/b/X $(id)&'", "/b/path /nowhere", "/c/a=b 1"]
    {
        check(cluster, &format!("put {pair}"), 0, "OK");
    }
    write(cluster, "fail", "exit 7");
    for (rest, code, expected) in [
        ("--prefix /b/ -- printenv DB_POOL_SIZE X", 0, "--allow PATH\n1\n$(id)&'\n"),
        ("--prefix /b/ --allow PATH -- /usr/bin/printenv PATH", 0, "/nowhere\n"),
        ("--raw --keep-case -- printenv db_pool_size", 0, "1\n\n"),
        ("--prefix /c/ --watch -- true", 1, "\"/c/a=b\" needs a name"),
        ("--prefix /c/ --exclude a=b -- sh fail", 7, ""),
        ("--prefix /d/ -- true", 1, "--allow-empty"),
        ("--prefix /d/ --allow-empty --watch -- sh fail", 7, ""),
        ("--watch --signal HOP -- true", 128, "is unknown"),
        ("-- missing-program", 1, "missing-program"),
        ("true", 128, "after --"),
    ] {
        check(cluster, &format!("config exec --prefix /a/ {rest}"), code, expected);
    }
}

#[test]
fn only_a_valid_change_restarts_or_signals_the_program() {
    let cluster = &mut Cluster::start("exec-watch", 1);
    let script = r#"trap 'printf "stop " >>$1; exit 3' TERM; trap 'printf "usr1 " >>$1' USR1
        printf "$V " >>$1; while :; do sleep 0.1; done"#;
    write(cluster, "program", script);
    check(cluster, "put /app/v one", 0, "OK");
    cluster.members[0].kill();
    let line = "--command-timeout=1s config exec --prefix /app/ --watch";
    let mut restarting = start(cluster, "a.log", &format!("{line} -- sh program a"), &[]);
    let signaling = start(cluster, "b.log", &format!("{line} --signal usr1 -- sh program b"), &[]);
    restarting.wait_for_text("waiting for the cluster");
    cluster.members[0].start();
    wait_for_file(cluster, "a", "one ");
    wait_for_file(cluster, "b", "one ");
    for (line, warning) in [("put /app/path x", "is protected"), ("put /app/V x", "would set V")] {
        check(cluster, line, 0, "OK");
        restarting.wait_for_text(warning);
    }
    wipe(cluster);
    restarting.wait_for_text("keeping the last environment: no key has the prefix");
    assert_eq!(read(cluster, "a"), "one ");
    check(cluster, "put /app/v secret", 0, "OK");
    wait_for_file(cluster, "a", "one stop secret ");
    wait_for_file(cluster, "b", "one usr1 ");
    send(&restarting, Signal::USR1);
    wait_for_file(cluster, "a", "one stop secret usr1 ");
    send(&restarting, Signal::TERM);
    assert_eq!(restarting.exit_code(), Some(3));
    assert!(!restarting.output().contains("secret"));
    drop(signaling);
    wait_for_file(cluster, "b", "one usr1 stop ");
}
