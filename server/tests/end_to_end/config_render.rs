//! `config render` keeps the last good output, and loses no reload.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};

use rustix::process::Signal;

use crate::catalog::send;
use crate::cluster::{Cluster, wait_for};
use crate::config_apply::{check, start, write};

pub(crate) fn read(cluster: &Cluster, name: &str) -> String {
    fs::read_to_string(cluster.path().join(name)).unwrap_or_default()
}

pub(crate) fn wait_for_file(cluster: &Cluster, name: &str, text: &str) {
    wait_for(&format!("{text:?} in {name}"), || (read(cluster, name) == text).then_some(()));
}

pub(crate) fn mode(cluster: &Cluster, name: &str) -> u32 {
    fs::metadata(cluster.path().join(name)).expect(name).mode() & 0o777
}

/// Restarts the only member without its data.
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
        read(cluster, ".out.quorra-services").contains("127.0.0.1:4").then_some(())
    });
    drop(watcher);
    put(cluster, "b", 5);
    let restarted = start(cluster, "restarted", line, &[]);
    wait_for_file(cluster, "out", "a1b345");
    drop(restarted);
    // A run without `--watch` forgets the instances that were saved from before the wipe.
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

#[test]
fn values_are_converted_strictly() {
    let cluster = &Cluster::start("render-conversions", 1);
    for (value, filters, code, expected) in [
        ("False\r\n", "bool", 0, "false"),
        ("on", "bool | string", 0, "true"),
        ("secret\n", "trim | bool", 1, "is not true"),
        ("\u{feff}10\n", "int + 1", 0, "11"),
        ("ff\n", "int(base=16)", 0, "255"),
        ("nan", "int(7)", 0, "7"),
        ("1.5", "int", 1, "is not an integer"),
        ("1.5\n", "float | int", 0, "1"),
        ("inf", "float", 1, "is not a number"),
        (r#"{"a":[true,null,"😀"]}"#, "fromjson", 0, r#"{"a": [true, null, "😀"]}"#),
        ("[true,null]", "fromjson | join(',')", 0, "true,null"),
        ("[a: true, a: 1]", "fromyaml | join(',', attribute='a')", 0, "true,1"),
        ("a: [no, 1, '1']", "fromyaml | toyaml", 0, "a:\n  - \"no\"\n  - 1\n  - \"1\""),
        ("[secret", "fromyaml", 1, "is not YAML"),
        ("dGV4\ndA==\n", "b64decode", 0, "text"),
        ("text", "b64encode", 0, "dGV4dA=="),
        ("secret!", "b64decode", 1, "is not base64"),
        ("$(it's)", "shellquote", 0, r"'$(it'\''s)'"),
    ] {
        assert_eq!(start(cluster, "put", "put k", &[value]).exit_code(), Some(0));
        write(cluster, "t", format!("<{{{{ key('k') | {filters} }}}}>"));
        let expected =
            if code == 0 { format!("<{expected}>") } else { format!("\"k\" {expected}") };
        assert!(!check(cluster, "config render --template t", code, &expected).contains("secret"));
    }
    for filter in
        ["bool", "string", "join", "toyaml", "b64encode", "shellquote", "default([{1: y}])"]
    {
        write(cluster, "t", format!("<{{{{ vars.x | {filter} }}}}>"));
        check(cluster, "config render --template t", 1, "undefined");
    }
}

#[test]
fn an_autoescape_block_escapes_each_value_once() {
    let cluster = &Cluster::start("render-autoescape", 1);
    for (format, expression, expected) in [
        ("html", "'<b>'", "&lt;b&gt;"),
        ("html", "'<' | e | string", "&lt;"),
        ("html", "['a', true]", "[&quot;a&quot;, true]"),
        ("json", r#"'a"b'"#, r#""a\"b""#),
        ("json", "true", "true"),
    ] {
        let block =
            format!("({{% autoescape '{format}' %}}{{{{ {expression} }}}}{{% endautoescape %}})");
        write(cluster, "t", block);
        check(cluster, "config render --template t", 0, &format!("({expected})"));
    }
}

#[test]
fn shipped_templates_warn_of_what_they_ignore() {
    let cluster = &Cluster::start("render-shipped", 1);
    check(cluster, r#"put /skydns/internal/svc/web/x {"Addr":"localhost:1"}"#, 0, "OK");
    let render =
        |flags, text| check(cluster, &format!("config render --template builtin:{flags}"), 0, text);
    render("nginx", "Warning: left out localhost:1 of web");
    render("hosts", "Warning: left out localhost:1 of web");
    render("prometheus --var service=web", "ignores --var service. Its variables are: services\n");
    render("haproxy --var default=wbe", "Warning: the default service wbe");
    assert!(
        !render("haproxy --var default=web --var check=/up", "httpchk GET /up").contains("Warning")
    );
}

#[test]
fn a_kept_instance_has_an_age_and_goes_when_its_address_is_taken() {
    let cluster = &Cluster::start("render-taken", 1);
    let put =
        |name| check(cluster, &format!(r#"put /s/{name}/x {{"Addr":"127.0.0.1:1"}}"#), 0, "OK");
    write(
        cluster,
        "t",
        "{% for it in service('shop') %}{{ it.kept_since | default('live') }}{% endfor %}",
    );
    put("shop");
    let line = "config render --template t --to out --catalog-prefix /s/ --watch";
    let watcher = start(cluster, "watcher", line, &[]);
    wait_for_file(cluster, "out", "live");
    check(cluster, "del /s/shop/x", 0, "1");
    let saved = wait_for("the time", || {
        Some(read(cluster, ".out.quorra-services")).filter(|it| it.contains('Z'))
    });
    let since = read(cluster, "out");
    watcher.wait_for_text(&format!("(missing since {since})"));
    drop(watcher);
    write(cluster, ".out.quorra-services", saved.replace(&since[..19], "2020-01-01T00:00:00"));
    let _restarted = start(cluster, "restarted", line, &[]);
    wait_for_file(cluster, "out", "2020-01-01T00:00:00Z");
    put("admin");
    wait_for_file(cluster, "out", "");
    put("shop");
    wait_for_file(cluster, "out", "live");
}

#[test]
fn a_watch_follows_its_template_and_survives_a_hangup() {
    let cluster = &Cluster::start("render-edits", 1);
    write(cluster, "t", "first");
    let watcher = start(cluster, "watcher", "config render --template t --to out --watch", &[]);
    wait_for_file(cluster, "out", "first");
    write(cluster, "t", "{{ key('k', 'second') }}");
    wait_for_file(cluster, "out", "second");
    write(cluster, "t", "{{ broken");
    send(&watcher, Signal::HUP);
    watcher.wait_for_text("keeping the previous template");
    check(cluster, "put k third", 0, "OK");
    wait_for_file(cluster, "out", "third");
}
