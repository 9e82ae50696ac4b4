"""Scenarios of `conformance/backup` that take the advice of a message as it is printed."""

import json
import re
import shutil
from pathlib import Path

from backup_mistakes import Site
from harness import Cluster, encode, supervised, wait_for


def advice(pattern: str, message: str) -> list[str]:
    found = re.search(pattern, message)
    assert found, message
    return found[0].split()


def discard_a_trial_restore(home: Path, programs: Path) -> None:
    site, trial = Site(home, programs, "a"), Site(home, programs, "t")
    with supervised(site.nodes + trial.nodes):
        site.start()
        site.uploaded()
        for key in "abc":
            site.run("put", key, "1")
        site.run("lease", "grant", "600")
        site.uploaded()
        assert json.loads(site.run("backup", "status", "-w", "json"))["restorable"]
        site.stop()
        assert site.restored_keys(*advice(r"--at-point \S+", site.run("backup", "status", site.url))) == 3

        early = ["restore", site.url, "--at-revision=2", "-w", "json"]
        first = json.loads(trial.run(*early, "--", *trial.nodes[0].identity()))
        assert "leaves behind 3 acknowledged writes" in str(first["warnings"])
        second = json.loads(trial.run(*early, "--dry-run", *advice(r"--bump-revision \d+", str(first["warnings"]))))
        assert second["revision"] == first["revision"] + 1_000_000_000

        trial.start()
        trial.await_finding("backup-unpruned", "--dry-run")
        prune = trial.quorractl(*advice(r"backup prune .*--dry-run", trial.findings()["backup-unpruned"]))
        assert prune.returncode == 0 and "holds 3 acknowledged writes" in prune.stderr, prune
        trial.stop()
        assert "discarded trial" in site.run("backup", "status", site.url, code=1)
        refusal = site.run("restore", site.url, "--dry-run", code=1)
        assert site.restored_keys(*advice(r"--at-point \S+", refusal)) == 3
        assert site.restored_keys(*advice(r"--series \S+", refusal)) == 1


def restore_a_host_late(home: Path, programs: Path) -> None:
    site, copy = Site(home, programs, "s"), Cluster(home, programs, "abc")
    first, second, third = copy.nodes
    with supervised(site.nodes + copy.nodes):
        site.start()
        site.run("put", "early", "1")
        site.uploaded()
        site.run("restore", site.url, "--", *first.identity())
        first.start(programs / "quorra")
        wait_for("the first member", lambda: first.metric("etcd_server_has_leader"))
        site.run("put", "late", "1")
        site.uploaded()
        site.run("restore", site.url, "--", *second.identity())
        copy.start(second)
        refusal = site.run("restore", site.url, "--at-revision=3", "--", *third.identity(), code=1)
        point = advice(r"--at-point \S+", refusal)
        assert point[1] in site.run("restore", site.url, *point, "--dry-run", "--", *third.identity())
        assert point[1] in site.run("restore", site.url, "--", *third.identity())
        copy.start(third)
        assert third.v3("kv/range", key=encode("a"), range_end=encode("z"))["count"] == "1"

        # Restored again, it would vote without the writes that it has acknowledged.
        third.v3("kv/put", key=encode("newer"))
        third.stop()
        shutil.rmtree(third.data)
        again = ["restore", site.url, *point]
        rejoin = advice(r"--rejoin\S+", site.run(*again, "--", *third.identity(), code=1))
        assert "nothing was restored" in site.run(*again, "--if-new", "--", *third.identity(), *rejoin)
        copy.start(third, flags=rejoin)
        assert wait_for("the rejoin", lambda: third.v3("kv/range", key=encode("newer")))["count"] == "1"


def restore_again_and_from_a_file(home: Path, programs: Path) -> None:
    site, file = Site(home, programs, "a"), str(home / "saved.db")
    (node,) = site.nodes

    def restore(*command: str) -> str:
        site.stop()
        shutil.rmtree(node.data)
        report = site.run(*command, *node.identity())
        site.start()
        return report

    with supervised(site.nodes):
        site.start()
        site.uploaded()
        first = json.loads(restore("restore", site.url, "-w", "json"))["point"]
        site.uploaded()
        for key in "abc":
            site.run("put", key, "1")
        site.uploaded()
        warning = site.quorractl("restore", site.url, "--dry-run", f"--at-point={first}").stderr
        assert "leaves behind 3 " in warning, warning
        assert site.restored_keys("--at-point", *advice(r"\S+@\d+", warning)) == 3

        site.run("snapshot", "save", file)
        site.flags = []
        for command in ["restore"], ["snapshot", "restore"]:
            restore(*command, file)
            assert "(restored-without-backup)" in site.quorractl("doctor").stdout


def salvage_a_damaged_snapshot(home: Path, programs: Path) -> None:
    site, copy, file = Site(home, programs, "a"), Site(home, programs, "c"), str(home / "saved.db")
    (node,), keys = site.nodes, [f"key{number}" for number in range(10, 40)]
    site.flags, copy.flags = ["--bcrypt-cost=4"], []
    with supervised(site.nodes + copy.nodes):
        site.start()
        for key in keys:
            node.v3("kv/put", key=encode(key), value=encode("x" * 100_000))
        site.run("user", "add", "alice:secret")
        site.run("--api=2", "set", "/v2-key", "kept")
        site.run("snapshot", "save", file)
        site.stop()
        shutil.rmtree(node.data)
        site.run("restore", file, "--", *node.identity())
        site.start()
        # It failed, but would succeed without key25.
        node.v3("kv/txn", compare=[{"key": encode("key25"), "target": "CREATE", "create_revision": 0}],
                success=[{"request_put": {"key": encode("wrong")}}])
        site.run("put", "later", "1")
        node.stop(kill=True)
        (snapshot,) = node.data.glob("member/snap/*.snap")
        intact = snapshot.read_bytes()
        at = intact.index
        # The bytes that are zeroed, whether keys are lost, and the API whose users are.
        damage = [(at(b"key25"), 1, True, 0), (at(b"key10"), 1, True, 0), (at(b"alice"), 1, False, 3),
                  (0, 4096, True, 3), (at(b"v2-key"), 1, False, 2), (len(intact) - 8, 8, False, 0)]
        for start, length, loses_keys, api in damage:
            snapshot.write_bytes(intact[:start] + bytes(length) + intact[start + length:])
            report = site.run("snapshot", "save", f"--data-dir={node.data}", "--salvage", file)
            ranges = re.findall(r'keys from "(.*)" up to, but not including, "(.*)"', report)
            assert (len(ranges), "--user" in report) == (loses_keys, bool(api)), report
            copy.run("restore", file, "--", *copy.nodes[0].identity())
            copy.start()
            login = advice(r"--user \S+", report) if api else []
            found = copy.run("get", "--prefix", "--keys-only", "", *(login if api == 3 else [])).split()
            assert found == [it for it in keys if not any(low <= it < high for low, high in ranges)] + ["later"]
            if api:
                write = [f"--api={api}", "set" if api == 2 else "put", "/new", "1"]
                assert copy.quorractl(*write).returncode != 0
                copy.run(*login, *write)
            else:
                assert (copy.run("user", "list"), copy.run("--api=2", "get", "/v2-key")) == ("alice\n", "kept\n")
            copy.stop()
            shutil.rmtree(copy.nodes[0].data)


SCENARIOS = [discard_a_trial_restore, restore_a_host_late, restore_again_and_from_a_file, salvage_a_damaged_snapshot]
