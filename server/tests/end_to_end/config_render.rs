//! `config render` keeps the last good output, and loses no reload.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};

use rustix::process::Signal;

use crate::catalog::send;
use crate::cluster::{Cluster, wait_for};
use crate::config_apply::{check, start, write};

fn read(cluster: &Cluster, name: &str) -> String {
    fs::read_to_string(cluster.path().join(name)).unwrap_or_default()
}

fn wait_for_file(cluster: &Cluster, name: &str, text: &str) {
    wait_for(&format!("{text:?} in {name}"), || (read(cluster, name) == text).then_some(()));
}

fn mode(cluster: &Cluster, name: &str) -> u32 {
    fs::metadata(cluster.path().join(name)).expect(name).mode() & 0o777
}

/// The only member comes back without its data.
pub(crate) fn wipe(cluster: &mut Cluster) {
    let member = &mut cluster.members[0];
    member.kill();
    fs::remove_dir_all(&member.data_dir).expect("its data");
    member.start();
    member.wait_until_healthy();
}

#[test]
fn templates_are_strict_and_take_values_as_text() {
    let cluster = &Cluster::start("render-language", 1);
    check(cluster, r#"put /a/json {"n":[1,2]}"#, 0, "OK");
    check(cluster, "put /a/text <{{x}}>", 0, "OK");
    for (template, code, expected) in [
        ("{{ key('/a/text') }} {{ (key('/a/json') | fromjson).n[1] }}\n", 0, "<{{x}}> 2\n"),
        (
            "{{ key('/b', 1) }}{{ key('/b', default=2) }}{{ 3 if key('/b', none) is none }}",
            0,
            "123",
        ),
        ("{{ tree('/a/') | list | tojson }}", 0, r#"["json", "text"]"#),
        ("{{ key('/b') }}", 1, "\"/b\" does not exist"),
        ("{{ key('/a/text') | fromjson }}", 1, "\"/a/text\" is not JSON"),
        ("\n{{ vars.x }}", 1, "t.html:2"),
        ("{{ tree('/b/') }}", 1, "--allow-empty"),
        ("{{ service('web') }}", 1, "--allow-empty"),
        ("\n", 1, "--allow-empty"),
    ] {
        write(cluster, "t.html", template);
        check(cluster, "config render --template t.html", code, expected);
    }
    check(cluster, "config render --template t.html --to ./t.html", 128, "overwrite the template");
    check(cluster, "config render --template builtin:prometheus --allow-empty", 0, "[\n]\n");
}

#[test]
fn only_checked_output_is_installed_and_each_is_reloaded_once() {
    let cluster = &Cluster::start("render-hooks", 1);
    let render = "config render --template t --to out";
    write(cluster, "t", "{{ key('k') }};");
    check(cluster, "put k one", 0, "OK");
    let slow =
        start(cluster, "slow", render, &["--hook-timeout=50ms", "--check=sleep 600"]).exit_code();
    assert_eq!((slow, read(cluster, "out").as_str()), (Some(1), ""));
    check(cluster, &format!("{render} --reload false"), 1, "--reload failed");
    assert_eq!(mode(cluster, "out"), 0o600);
    fs::set_permissions(cluster.path().join("out"), Permissions::from_mode(0o640)).expect("ours");

    let hooks =
        ["--watch", "--check=! grep bad \"$CANDIDATE\"", "--reload=test -e up && cat out >>loaded"];
    let watcher = start(cluster, "watcher", render, &hooks);
    watcher.wait_for_text("--reload failed");
    check(cluster, render, 1, "another config render");
    write(cluster, "up", "");
    wait_for_file(cluster, "loaded", "one;");
    for (line, warning) in [("put k bad\x1b", "\n  bad\\x1b;"), ("del k", "does not exist")] {
        check(cluster, line, 0, "\n");
        watcher.wait_for_text(warning);
        assert_eq!(read(cluster, "out"), "one;");
    }
    check(cluster, "put k $(two)", 0, "OK");
    wait_for_file(cluster, "loaded", "one;$(two);");
    wait_for_file(cluster, ".out.quorra", "");
    drop(watcher);
    assert_eq!(check(cluster, &format!("{render} --reload false"), 0, ""), "");
    assert_eq!(mode(cluster, "out"), 0o640);
}

#[test]
fn a_directory_is_switched_whole_and_outlasts_an_empty_cluster() {
    let cluster = &mut Cluster::start("render-directory", 1);
    check(cluster, "put /app/d/a one", 0, "OK");
    write(cluster, "foreign/file", "x");
    check(cluster, "config render --prefix /app/ --to foreign", 1, "is not a link");
    check(cluster, "config render --prefix /app/ --to current", 0, "from revision 2");
    assert_eq!([mode(cluster, "current"), mode(cluster, "current/d/a")], [0o700, 0o600]);
    check(cluster, "config render --prefix /app/ --to current/ --mode 640", 0, "Wrote");
    // A deleted link comes back with the same permissions.
    fs::remove_file(cluster.path().join("current")).expect("the link");
    check(cluster, "config render --prefix /app/ --to current", 0, "Wrote");
    let watcher =
        start(cluster, "watcher", "config render --prefix /app/ --to current --watch", &[]);
    check(cluster, "put /app/e/b two", 0, "OK");
    wait_for_file(cluster, "current/e/b", "two");
    assert_eq!([mode(cluster, "current/e"), mode(cluster, "current/e/b")], [0o750, 0o640]);
    check(cluster, "put /app/../x x", 0, "OK");
    watcher.wait_for_text("\"/app/../x\"");
    wipe(cluster);
    watcher.wait_for_text("no key has the prefix");
    assert_eq!(read(cluster, "current/d/a"), "one");
    check(cluster, "put /app/d file", 0, "OK");
    wait_for_file(cluster, "current/d", "file");
    assert!(!cluster.path().join("current/e").exists());
}

#[test]
fn a_dead_service_blocks_no_other_and_an_outage_removes_nothing() {
    let cluster = &mut Cluster::start("render-services", 1);
    let put = |cluster: &Cluster, name: &str, port: u16| {
        check(cluster, &format!(r#"put /s/{name}/x {{"Addr":"127.0.0.1:{port}"}}"#), 0, "OK");
    };
    let template = "{% for s in services() %}{{ s }}{{ service(s) | map(attribute='port') | join }}{% endfor %}";
    write(cluster, "t", template);
    put(cluster, "a", 1);
    put(cluster, "b", 2);
    check(cluster, r#"put /s/a/bad {"host":"x\nbind","port":9}"#, 0, "OK");
    let line = "config render --template t --to out --catalog-prefix /s/ --watch";
    let watcher = start(cluster, "watcher", line, &[]);
    wait_for_file(cluster, "out", "a1b2");
    watcher.wait_for_text("skipped \"/s/a/bad\"");
    check(cluster, "del /s/a/x", 0, "1");
    put(cluster, "b", 3);
    wait_for_file(cluster, "out", "a1b3");
    wipe(cluster);
    put(cluster, "b", 4);
    wait_for_file(cluster, "out", "a1b34");
    wait_for("the saved list", || {
        read(cluster, ".out.quorra-services").contains(":4").then_some(())
    });
    drop(watcher);
    put(cluster, "b", 5);
    let restarted = start(cluster, "restarted", line, &[]);
    wait_for_file(cluster, "out", "a1b345");
    drop(restarted);
    // A single run forgets them.
    check(cluster, line.trim_end_matches(" --watch"), 0, "Wrote");
    put(cluster, "c", 6);
    let _watcher = start(cluster, "last", line, &[]);
    wait_for_file(cluster, "out", "b5c6");
}

#[test]
fn a_signal_lets_a_running_reload_finish() {
    let cluster = &Cluster::start("render-signal", 1);
    check(cluster, "put /app/a one", 0, "OK");
    let reload =
        "--reload=echo stopped >state; until test -e go; do sleep 0.1; done; echo started >state";
    let line = "config render --prefix /app/ --to current --watch";
    let mut watcher = start(cluster, "watcher", line, &[reload]);
    wait_for_file(cluster, "state", "stopped\n");
    send(&watcher, Signal::TERM);
    write(cluster, "go", "");
    assert_eq!((watcher.exit_code(), read(cluster, "state").as_str()), (Some(0), "started\n"));
}
