//! `quorractl init` and `cert`. `conformance/documents` runs the `install` script on three hosts.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use quorra::flags::{self, Asked};
use quorra::transport::urls::{Url, join};

use crate::binaries;
use crate::cluster::{Directory, Member, free_urls, wait_for};

/// The text of all files below a directory, by their relative paths.
pub(crate) fn files(directory: &Path) -> BTreeMap<String, String> {
    let mut all = BTreeMap::new();
    for entry in fs::read_dir(directory).expect("a directory").flatten() {
        let (name, path) = (entry.file_name().display().to_string(), entry.path());
        if path.is_dir() {
            all.extend(
                files(&path).into_iter().map(|(below, text)| (format!("{name}/{below}"), text)),
            );
        } else {
            all.insert(name, fs::read_to_string(path).expect("text"));
        }
    }
    all
}

/// Runs a script in which `ctl` is quorractl, and returns its output.
pub(crate) fn shell(directory: &Directory, script: &str) -> Result<String, String> {
    let script = format!("exec 2>&1; ctl() {{ \"$0\" \"$@\"; }}; {script}");
    let mut command = Command::new("sh");
    command.args(["-ec", &script, &binaries::quorractl()]).current_dir(directory.path());
    let output = command.output().expect("there is a shell");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    if output.status.success() { Ok(text) } else { Err(text) }
}

/// The first `quorractl` command in a message, for [`shell`].
fn advised_command(message: &str) -> String {
    let line = message.lines().find_map(|line| line.split_once(" quorractl "));
    format!("ctl {}", line.expect(message).1)
}

pub(crate) fn three_ports_in_a_row() -> Vec<Url> {
    wait_for("free ports", || Some(free_urls(3)).filter(|it| it[0].port() + 2 == it[2].port()))
}

#[test]
fn the_files_form_a_cluster_with_tls_and_authentication() {
    let directory = Directory::new("init it's $odd");
    let planned = ["root", "no", "007"].map(|name| (name, three_ports_in_a_row()));
    let list = planned.each_ref().map(|(name, urls)| format!("{name}={}", urls[0].address));
    let steps =
        shell(&directory, &format!("ctl init --days 2 {}", list.join(" "))).expect("it is valid");
    let _members = planned.each_ref().map(|(name, urls)| {
        let mut member = Member::new(directory.path(), name, &urls[0], &urls[1]);
        let own = directory.path().join("cluster/members").join(name);
        member.spawn(
            Command::new(binaries::quorra()).current_dir(own),
            &["--config-file=quorra.yaml".into()],
        );
        member
    });
    let admin = |script: &str| {
        shell(
            &directory,
            &format!(
                "export ETCDCTL_USER=a:b ETCDCTL_API=2; . cluster/admin.env; export ETCDCTL_DIAL_TIMEOUT=30s; {script}"
            ),
        )
    };
    let enable = &advised_command(&steps);
    wait_for("all members", || admin("ctl endpoint health").ok());
    assert_eq!(admin(enable).as_deref(), Ok("Authentication Enabled\n"), "and no warning of v2");
    admin("ctl user add a.b --no-password; ctl user grant-role a.b root; ctl cert client a.b")
        .expect("root may");
    let put = |stem: &str| {
        admin(&format!("ctl --cert cluster/{stem}.crt --key cluster/{stem}.key put k v"))
    };
    assert!(
        put("members/root/server").expect_err("a member is no user").contains("permission denied")
    );

    admin(&format!("ctl --endpoints https://{} snapshot save saved", planned[0].1[0].address))
        .expect("root may");
    let restore = |place: &str| {
        let flags = "--dry-run --config-file \"$OLDPWD/cluster/members/no/quorra.yaml\"";
        admin(&format!("cd {place}; ctl restore \"$OLDPWD/saved\" {flags}"))
    };
    for place in [".", "cluster/members/007"] {
        assert!(restore(place).expect_err(place).contains("Run the restore in"));
    }
    let at_home = restore("cluster/members/no").unwrap_or_else(|text| text);
    assert!(!at_home.contains("relative"), "{at_home}");

    let joiner = "ctl cert member new=127.0.0.1:9; cd cluster/members/new
        ctl restore \"$OLDPWD/saved\" --config-file quorra.yaml";
    assert!(admin(joiner).expect_err("it would be alone").contains("list no members"));

    let down = free_urls(1).remove(0).address;
    for line in ["get k", "watch k", "lock k true"] {
        let script = format!(
            "ETCDCTL_ENDPOINTS=$ETCDCTL_ENDPOINTS,https://{down} ETCDCTL_CACERT=cluster/peer-ca.crt ctl {line}"
        );
        let error = admin(&script).expect_err("it trusts no member");
        assert!(error.contains("tls: "), "{line}: {error}");
    }

    let renewal = wait_for("the warning", || {
        let report = admin("ctl doctor").err()?;
        Some(advised_command(report.split_once("(cert-expiry)")?.1))
    });
    admin(&format!("cd /; {renewal}")).expect("it names the directory");
    assert_eq!(put("clients/a.b").as_deref(), Ok("OK\n"));
    for (_, urls) in &planned {
        let served = format!(
            "openssl s_client -connect {} </dev/null 2>&1 | openssl x509 -checkend 9999999",
            urls[0].address
        );
        wait_for("the renewed certificate", || admin(&served).ok());
    }
    let bundle = admin("ctl debug-bundle -w json").expect("the certificate is enough");
    assert!(bundle.contains(r#""missing":[]"#), "{bundle}");
    let settings = admin("tar -xzOf *.tar.gz --wildcards '*/settings.json'").expect("an archive");
    for setting in ["auto-compaction-retention=8h", "initial-cluster-token=(set)"] {
        assert_eq!(settings.matches(setting).count(), 3, "{settings}");
    }
}

#[test]
fn certificates_have_their_hosts_and_only_their_own_purpose() {
    let directory = Directory::new("init-certificates");
    let script = "umask 0; ctl init --dir . a=fd00::1 b=[FD00::1]:3379 --san lb.test
        ctl cert member --dir . c=C.test.; ctl cert client --dir . web --no-common-name";
    shell(&directory, script).expect("it is valid");
    let before = files(directory.path());
    shell(&directory, "ctl cert renew --dir . a web web").expect("both exist");
    let after = files(directory.path());
    let changed = after.keys().filter(|path| before.get(*path) != after.get(*path));
    let (kept, changed): (Vec<_>, Vec<_>) = changed.partition(|path| path.starts_with("replaced/"));
    assert_eq!(changed, ["clients/web.crt", "members/a/peer.crt", "members/a/server.crt"]);
    assert!(kept.iter().map(|it| &after[*it]).eq(changed.iter().map(|it| &before[*it])));
    for (arguments, is_valid) in [
        (
            "ca.crt -purpose sslserver -verify_ip fd00::1 -verify_hostname lb.test members/a/server.crt",
            true,
        ),
        ("peer-ca.crt -purpose sslclient -verify_hostname c.test members/c/peer.crt", true),
        ("ca.crt -verify_hostname lb.test members/c/server.crt", true),
        ("peer-ca.crt -verify_hostname lb.test members/a/peer.crt", false),
        ("ca.crt -purpose sslclient clients/web.crt", true),
        ("ca.crt -purpose sslserver clients/root.crt", false),
        ("peer-ca.crt clients/root.crt", false),
    ] {
        let result = shell(&directory, &format!("openssl verify -x509_strict -CAfile {arguments}"));
        assert_eq!(result.is_ok(), is_valid, "{arguments}: {result:?}");
    }
    assert!(
        !shell(&directory, "openssl x509 -noout -subject -in clients/web.crt")
            .expect("valid")
            .contains("CN")
    );
    for path in after.keys().filter(|path| !path.ends_with(".crt") && !path.ends_with("install")) {
        let mode = directory.path().join(path).metadata().expect("a file").permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{path}");
    }
    for (name, listens) in [("a", "[fd00::1]:2380"), ("b", "[fd00::1]:3380"), ("c", "0.0.0.0:2380")]
    {
        let variables = after[&format!("members/{name}/quorra.env")]
            .lines()
            .filter_map(|it| it.split_once('='));
        let file =
            format!("--config-file={}/members/{name}/quorra.yaml", directory.path().display());
        for read in [
            flags::read(vec![], variables.map(|(a, b)| (a.into(), b.into()))),
            flags::read(vec![file], []),
        ] {
            let Ok(Asked::Member(config, warnings)) = read else { panic!("{read:?}") };
            assert_eq!(
                (join(&config.listen_peer_urls), warnings),
                (format!("https://{listens}"), vec![])
            );
            assert_eq!(config.token, after["cluster-token"].trim());
        }
    }
}

#[test]
fn a_wildcard_name_reaches_later_members_and_renewals() {
    let script = "ctl init a=a.test --san '*.lb.test'; ctl cert member b=b.test; ctl cert renew b --days 2y
        openssl x509 -checkend 60000000 -in cluster/members/b/server.crt
        openssl verify -CAfile cluster/ca.crt -verify_hostname x.lb.test cluster/members/*/server.crt";
    let output = shell(&Directory::new("init-wildcard"), script).expect("it is valid");
    assert_eq!(output.matches("server.crt: OK").count(), 2, "{output}");
}

#[test]
fn a_refused_command_changes_nothing() {
    let directory = Directory::new("init-refusals");
    let script = "ctl init a=a.test; cp -r cluster mixed; cp mixed/peer-ca.key mixed/ca.key; mkdir blocked; touch blocked/clients
        ctl init --dir foreign a=a.test; cp cluster/members/a/peer.* foreign/members/a";
    shell(&directory, script).expect("it is valid");
    let before = files(directory.path());
    for (arguments, reason) in [
        ("init b=b.test", "already exists"),
        ("init a=a.test --dir blocked", "Nothing was changed"),
        ("init a=a.test --dir ''", "--dir is empty"),
        ("init a=a.test --dir=~/c", "is not expanded"),
        ("init a=a.test --san '*.test'", "invalid host"),
        ("init 'a=*.a.test'", "invalid host"),
        ("init", "needs NAME=HOST"),
        ("init a=https://a.test", "is not NAME=HOST"),
        ("init ../a=a.test", "invalid name"),
        ("init 'a=$(id)'", "invalid host"),
        ("init a=10.0.0.256", "invalid host"),
        ("init a=0.0.0.0", "invalid host"),
        ("init a=fe80::1", "link-local"),
        ("init a=a.test:65534", "the port"),
        ("init a=a.test a=b.test", "same name"),
        ("init a=localhost b=127.0.0.1:2381", "share a port"),
        ("init a=localhost b=b.test", "loopback"),
        ("init a=10.0.0.1 b=fd00::1", "IPv4 and IPv6"),
        ("cert", "needs a subcommand"),
        ("cert client root", "already exists"),
        ("cert client member:a", "invalid name"),
        ("cert client b --days 0", "--days"),
        ("cert client b --dir absent", "Set --dir"),
        ("cert client b --dir mixed", "is not the key of"),
        ("cert member a=b.test", "already exists"),
        ("cert member b=a.test", "share a port"),
        ("cert member b=localhost", "loopback"),
        ("cert renew a --dir foreign", "was not issued by"),
        ("cert renew a typo", "no member or client named typo"),
    ] {
        let error = shell(&directory, &format!("ctl {arguments}")).expect_err(arguments);
        assert!(error.contains(reason), "{arguments}: {error}");
        assert!(files(directory.path()) == before, "{arguments}");
    }
}

#[test]
fn a_lost_host_keeps_its_data_in_place_until_the_secure_cluster_accepts_it() {
    let directory = Directory::new("init-join-history");
    let planned = ["a", "b"].map(|name| (name, three_ports_in_a_row()));
    let list = planned.each_ref().map(|(name, urls)| format!("{name}={}", urls[0].address));
    let steps = shell(&directory, &format!("ctl init {}", list.join(" "))).expect("it is valid");
    let start = |member: &mut Member, setting: &str| {
        let own = directory.path().join("cluster/members").join(&member.name);
        let usual = fs::read_to_string(own.join("quorra.yaml")).expect("init has written it");
        fs::write(own.join("now.yaml"), usual + setting).expect("it can be written");
        member.spawn(
            Command::new(binaries::quorra()).current_dir(own),
            &["--config-file=now.yaml".into()],
        );
    };
    let admin = |script: &str| {
        wait_for(script, || shell(&directory, &format!(". cluster/admin.env; {script}")).ok())
    };
    let [mut survivor, mut lost] = planned
        .each_ref()
        .map(|(name, urls)| Member::new(directory.path(), name, &urls[0], &urls[1]));
    [&mut survivor, &mut lost].into_iter().for_each(|it| start(it, ""));
    admin("ctl endpoint health");
    admin(&advised_command(&steps));
    [&mut survivor, &mut lost].into_iter().for_each(Member::kill);
    start(&mut survivor, "force-new-cluster: true");
    admin("ctl put key new");
    start(&mut lost, "");
    // The member's log history conflicts with its peers'. It exits once it has recorded which one gives way.
    lost.wait_for_end();
    let log = lost.log();
    let after = |start| {
        log.split_once(start).and_then(|it| it.1.split('\\').next()).expect("it is advised")
    };
    let setting = format!("join-history: '{}'", after("--join-history="));

    start(&mut lost, &setting);
    assert_eq!(lost.wait_for_end().code(), Some(1));
    assert_eq!(admin("find cluster -name 'yielded*'"), "");
    admin(&format!("ctl member add {}", after("quorractl member add ")));
    start(&mut lost, &setting);
    lost.wait_for_line(&["has rejoined"]);
}
