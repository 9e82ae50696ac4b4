//! Command lines of etcd's manuals and scripts. `conformance/command_lines` compares many more.

use std::fs;
use std::os::unix::process::CommandExt;
use std::process::Command;

use crate::binaries;
use crate::cluster::Cluster;
use crate::insight::said;

/// Runs `quorractl` under the name that is the line's first word.
#[track_caller]
fn expect(cluster: &Cluster, line: &str, code: i32, part: &str) {
    let (name, arguments) = line.split_once(' ').expect("a name and arguments");
    let output = Command::new(binaries::quorractl())
        .arg0(name)
        .current_dir(cluster.path())
        .env("ETCDCTL_ENDPOINTS", cluster.endpoints())
        .args(arguments.split(' '))
        .output()
        .expect("quorractl starts");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.code() == Some(code) && text.contains(part), "{line}: {text}");
}

#[test]
fn flags_may_come_first_and_typos_in_own_subcommands_fail() {
    let cluster = Cluster::start("lines", 1);
    for (line, code, part) in [
        ("etcdctl --lease 0 put get v", 0, "OK"),
        ("etcdctl --limit 0x1 -w json --prefix=true get g", 0, r#""count":1"#),
        ("etcdctl snapshot save s.db", 0, "saved"),
        ("etcdutl --data-dir snapshot snapshot restore s.db", 0, "to snapshot"),
        ("etcdutl snap --data-dir=b restore s.db", 0, "to b"),
        ("etcdctl s s short.db", 0, "saved"),
        ("etcdutl s s short.db -w json", 0, "totalKey"),
        ("etcdutl snapshot restoer s.db --data-dir c", 1, "unknown command"),
        ("etcdctl put k v --lease=", 128, "bad lease ID"),
        ("etcdutl version", 0, "etcdutl version: 3.7"),
        ("etcdutl backup --data-dir a --backup-dir b", 1, "snapshot save"),
        ("etcdctl --api 2 backup --data-dir a", 3, "snapshot save"),
        ("etcdctl export", 1, r#"unknown command "export" for "etcdctl""#),
        ("etcdctl member foo", 0, "Usage"),
        ("quorractl backup verfy", 1, r#"unknown command "verfy" for "quorractl backup""#),
        ("quorractl import app.json", 1, "unknown command"),
        ("quorractl upgrade finalise", 1, "unknown command"),
        ("quorractl member retier a", 1, "unknown command"),
        ("quorractl backup", 1, "needs a subcommand"),
    ] {
        expect(&cluster, line, code, part);
    }
}

#[test]
fn the_default_data_directory_is_found_under_both_names() {
    let mut cluster = Cluster::start("lines-default", 1);
    let (endpoints, home) = (cluster.endpoints(), cluster.path().to_path_buf());
    said(&endpoints, "put k v", 0);
    expect(&cluster, "etcdctl snapshot save s.db", 0, "saved");
    cluster.members[0].kill();
    let restore = format!(
        "etcdutl snapshot restore s.db --name infra0 --initial-cluster infra0={0} --initial-advertise-peer-urls {0}",
        cluster.members[0].peer
    );
    expect(&cluster, &restore, 0, "to infra0.etcd");
    let mut read_as = |name: &str| {
        let member = &mut cluster.members[0];
        member.spawn(
            Command::new(binaries::quorra()).arg0(name).current_dir(&home),
            &["--data-dir=".into()],
        );
        member.wait_until_healthy();
        assert_eq!(said(&endpoints, "get k", 0), "k\nv\n", "{name}");
        member.kill();
    };
    let (own, etcds) = (home.join("infra0.quorra"), home.join("infra0.etcd"));
    read_as("quorra");
    fs::remove_file(&own).expect("it is a link");
    read_as("etcd");
    fs::remove_file(&own).expect("the member has made the link again");
    // This is where 0.2.0 kept its data, also under the name etcd.
    fs::rename(&etcds, &own).expect("a rename");
    read_as("etcd");
    expect(&cluster, &restore, 1, "infra0.quorra");
    assert!(!etcds.exists());
}
