//! `quorractl debug-bundle`, unpacked by the system's tar.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;

use crate::cluster::{Cluster, wait_for};
use crate::init::files;
use crate::insight::said;

/// Creates a bundle, and returns its files by their paths below its top directory.
pub(crate) fn bundle(cluster: &Cluster, flags: &str) -> BTreeMap<String, String> {
    let directory = cluster.path().join("bundle");
    let archive = directory.join("bundle.tar.gz");
    said(&cluster.endpoints(), &format!("debug-bundle {} {flags}", archive.display()), 0);
    let mut tar = Command::new("tar");
    tar.current_dir(&directory).args(["--strip-components=1", "-xzf"]).arg(&archive);
    assert!(tar.status().expect("tar is installed").success());
    fs::remove_file(archive).expect("it was written");
    let unpacked = files(&directory);
    fs::remove_dir_all(directory).expect("it was created");
    unpacked
}

#[test]
fn a_bundle_has_every_member_that_answers_and_no_data() {
    let mut cluster = Cluster::new("bundle", 3).with(&["--bcrypt-cost=4"]);
    cluster.members.iter_mut().for_each(|member| member.start());
    cluster.members.iter().for_each(|member| member.wait_until_healthy());
    let endpoints = cluster.endpoints();
    for line in [
        "put /hidden/key hidden",
        "--api 2 set /hidden hidden",
        "user add app:hidden",
        "auth enable --create-root --user root:hidden",
    ] {
        said(&endpoints, line, 0);
    }
    let count = |files: &BTreeMap<String, String>, name: &str, part: &str| {
        files.iter().filter(|(path, text)| path.ends_with(name) && text.contains(part)).count()
    };
    let parts = [
        ("overview.json", env!("CARGO_PKG_VERSION")),
        ("settings.json", "bcrypt-cost=4"),
        ("findings.json", "verdict"),
        ("timeline.json", "terms"),
        ("metrics.txt", "quorra_build_info"),
    ];
    let complete = wait_for("a complete bundle", || {
        Some(bundle(&cluster, "--user app:hidden"))
            .filter(|it| it["manifest.json"].contains("\"missing\": []"))
    });
    assert_eq!(parts.map(|(name, part)| count(&complete, name, part)), [3; 5]);
    assert_eq!(count(&complete, "", "hidden"), 0);

    let path = cluster.path().join("taken");
    let line = format!("debug-bundle {}", path.display());
    assert!(said(&endpoints, &line, 2).contains("--user") && !path.exists());
    fs::write(&path, "kept").expect("a file");
    assert!(said(&endpoints, &format!("{line} --user app:hidden"), 1).contains("already exists"));
    assert_eq!(fs::read(&path).expect("a file"), b"kept");

    cluster.members[..2].iter_mut().for_each(|member| member.kill());
    let partial = bundle(&cluster, "--user app:hidden");
    assert_eq!(parts.map(|(name, part)| count(&partial, name, part)), [1; 5]);
    assert!(["-infra0: ", "-infra1: "].iter().all(|name| partial["manifest.json"].contains(name)));
    cluster.members[2].kill();
    assert!(said(&endpoints, &line, 3).contains("no endpoint is reachable"));
}

#[test]
fn a_member_name_is_not_taken_for_a_path() {
    let name = format!("../ü {}", "x".repeat(200));
    let cluster = Cluster::new("bundle-name", 1);
    let list = format!("{name}={}", cluster.members[0].peer);
    let mut cluster = cluster.with(&["--name", &name, "--initial-cluster", &list]);
    cluster.members[0].start();
    cluster.members[0].wait_until_healthy();
    let files = bundle(&cluster, "-w json");
    assert!(files[&format!("1-..___{}/overview.json", "x".repeat(27))].contains(&name));
}
