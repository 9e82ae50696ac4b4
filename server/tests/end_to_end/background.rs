//! A `quorractl` that runs beside a test.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use crate::binaries;
use crate::cluster::{Cluster, wait_for};

/// A `quorractl` process that is killed when dropped.
pub(crate) struct Background {
    child: Child,
    output: PathBuf,
}

impl Background {
    /// Runs in the cluster's directory, and writes all its output to the file `name` there.
    pub(crate) fn start(cluster: &Cluster, name: &str, arguments: &[&str]) -> Self {
        Self::start_at(cluster, &cluster.endpoints(), name, arguments)
    }

    /// Like `start`, with these endpoints.
    pub(crate) fn start_at(
        cluster: &Cluster,
        endpoints: &str,
        name: &str,
        arguments: &[&str],
    ) -> Self {
        let output = cluster.path().join(name);
        let file = File::create(&output).expect("the directory takes files");
        let child = Command::new(binaries::quorractl())
            .current_dir(cluster.path())
            .args(["--endpoints", endpoints, "--dial-timeout=30s"])
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(file.try_clone().expect("a descriptor"))
            .stderr(file)
            .spawn();
        Self { child: child.expect("quorractl starts"), output }
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    pub(crate) fn output(&self) -> String {
        fs::read_to_string(&self.output).expect("it prints text")
    }

    pub(crate) fn wait_for_text(&self, text: &str) {
        let what = format!("{text:?} in {}", self.output.display());
        wait_for(&what, || self.output().contains(text).then_some(()));
    }

    pub(crate) fn exit_code(&mut self) -> Option<i32> {
        wait_for("quorractl to exit", || self.child.try_wait().expect("it is our child")).code()
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        let _has_exited = self.child.kill();
        let _status = self.child.wait();
    }
}
