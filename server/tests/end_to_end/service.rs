//! What the binary needs in order to run as an installed service.

use std::fs::File;
use std::process::Command;

use rustix::process::{Pid, Signal, kill_process};

use crate::cluster::Cluster;
use crate::{binaries, skipped};

#[test]
fn a_member_without_a_terminal_ignores_sighup() {
    if File::open("/dev/tty").is_ok() {
        return skipped::report("the tests run on a terminal");
    }
    let mut cluster = Cluster::start("sighup", 1);
    let member = &mut cluster.members[0];
    let pid = Pid::from_raw(member.process_id().cast_signed()).expect("it is not zero");
    kill_process(pid, Signal::HUP).expect("the member runs");
    member.wait_until_healthy();
    assert!(member.terminate().success());
}

#[test]
fn the_allocator_settings_do_not_depend_on_cargos_configuration() {
    let mut command = Command::new(binaries::quorra());
    let output = command.arg("--version").env("_RJEM_MALLOC_CONF", "confirm_conf:true").output();
    let report = String::from_utf8(output.expect("it runs").stderr).expect("it is text");
    let line = report.lines().find(|line| line.contains("global variable malloc_conf)"));
    assert!(line.is_some_and(|line| line.contains("dirty_decay_ms:")), "{report}");
}
