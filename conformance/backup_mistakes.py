"""Scenarios of `conformance/backup` in which an operator gets something wrong."""

import json
import shutil
import subprocess
import time
from pathlib import Path

from harness import Cluster, Node, supervised, wait_for


def window(node: Node) -> dict:
    """What the dashboard shows."""
    return node.v3("quorra/overview").get("backup", {})


class Site(Cluster):
    """Members that back up to one directory several times a second."""

    def __init__(self, home: Path, programs: Path, names: str) -> None:
        self.store = home / "backups"
        self.url = self.store.as_uri()
        super().__init__(home, programs, names, [f"--backup-to={self.url}", "--backup-log-every=200ms"])

    def run(self, *arguments: str, code: int = 0) -> str:
        done = self.quorractl(*arguments)
        assert done.returncode == code, done
        return done.stdout + (done.stderr if code else "")

    def uploaded(self) -> None:
        """Every member knows how far the leader has come."""
        now = time.time() * 1000
        for node in self.nodes:
            wait_for("the upload", lambda node=node: int(window(node).get("until", 0)) > now)

    def findings(self) -> dict[str, str]:
        found = json.loads(self.quorractl("doctor", "-w", "json").stdout)["findings"]
        return {it["id"]: json.dumps(it) for it in found if it["id"].startswith("backup-")}

    def await_finding(self, name: str, text: str) -> None:
        wait_for(f"{name} {text}", lambda: text in self.findings().get(name, ""))

    def restored_keys(self, *flags: str) -> int:
        return json.loads(self.run("restore", self.url, "--dry-run", "-w", "json", *flags))["keys"]

    def running_series(self) -> str:
        listed = json.loads(self.run("backup", "list", "-w", "json"))["series"]
        (name,) = (it["name"] for it in listed if it["running"])
        return name

    def restart(self, node: Node, *flags: str) -> None:
        node.stop()
        self.start(node, flags=flags)

    def make_leader(self, node: Node) -> None:
        member = int(node.v3("maintenance/status")["header"]["member_id"])
        wait_for("the transfer", lambda: self.quorractl("move-leader", f"{member:x}").returncode == 0)


def start_empty_then_restore_and_drill(home: Path, programs: Path) -> None:
    site, drill = Site(home, programs, "a"), Site(home, programs, "d")
    (node,) = site.nodes
    with supervised(site.nodes + drill.nodes):
        site.start()
        site.run("put", "ledger", "1")
        site.uploaded()
        real = site.running_series()
        site.stop()
        shutil.rmtree(node.data)
        site.start(flags=["--backup-keep=0h"])
        site.run("backup", "now")
        site.await_finding("backup-other-history", real)
        empty = site.running_series()
        refusal = site.run("restore", site.url, "--dry-run", code=1)
        assert all(f"--series {it}" in refusal for it in (real, empty)) and "keys at the end: 1" in refusal, refusal

        site.stop()
        shutil.rmtree(node.data)
        site.run("restore", site.url, f"--series={real}", "--", *node.identity())
        site.start()
        site.run("put", "later", "1")
        site.uploaded()
        assert "running cluster" in site.run("backup", "prune", f"--series={site.running_series()}", "--yes", code=1)
        assert "add --yes" in site.run("backup", "prune", f"--series={empty}", code=1)
        site.run("backup", "prune", f"--series={empty}", "--yes")
        assert not list(site.store.glob(f"{empty}*")) and site.restored_keys() == 2
        wait_for("only the parent", lambda: list(site.findings()) == ["backup-unpruned"])

        drill.run("restore", site.url, "--", *drill.nodes[0].identity())
        drill.start()
        drill.uploaded()
        site.await_finding("backup-other-history", drill.running_series())
        site.uploaded()
        production = f"--series={site.running_series()}"
        assert "within the last minute" in drill.run("backup", "prune", production, "--yes", code=1)
        assert "more than one history" in site.run("restore", site.url, "--dry-run", code=1)


def set_up_one_member_differently(home: Path, programs: Path) -> None:
    site, keys = Site(home, programs, "abc"), [home / "right", home / "wrong"]
    for key in keys:
        subprocess.run(["age-keygen", "-o", key], check=True, capture_output=True)
    right, wrong = (f"--backup-key-file={key}" for key in keys)
    odd = site.nodes[2]
    with supervised(site.nodes):
        site.start(flags=[right])
        site.run("put", "secret", "swordfish")
        site.uploaded()
        for flags, text in [([wrong], "lacks the key"), ([right, f"--backup-to={home}"], "lacks what the leader"),
                            (["--backup-to="], "has no --backup-to"), ([], "has no --backup-key-file")]:
            site.restart(odd, *flags)
            site.make_leader(site.nodes[0])
            site.await_finding("backup-takeover", text)
            assert odd.metric("quorra_backup_can_take_over") == "0"
        site.make_leader(odd)
        site.run("put", "another", "swordfish")
        site.await_finding("backup-old", "--backup-allow-plaintext")
        assert not [it for it in site.store.iterdir() if it.suffix in (".snap", ".log")]
        site.restart(odd, right)
        site.uploaded()
        wait_for("no finding", lambda: not site.findings())
        assert site.restored_keys(right) == 2

    copy = Site(home, programs, "d")
    with supervised(copy.nodes):
        copy.run("restore", site.url, right, "--", *copy.nodes[0].identity())
        copy.start(flags=[f"--backup-to={home / 'elsewhere'}"])
        copy.await_finding("backup-old", "--backup-allow-plaintext")


def encrypt_to_a_public_key_and_lose_files(home: Path, programs: Path) -> None:
    site, private, public = Site(home, programs, "a"), home / "private", home / "public"
    subprocess.run(["age-keygen", "-o", private], check=True, capture_output=True)
    subprocess.run(["age-keygen", "-y", "-o", public, private], check=True)
    site.flags.append(f"--backup-key-file={public}")
    with supervised(site.nodes):
        site.start()
        site.uploaded()
        (full,) = site.store.glob("*.snap.age")
        full.write_bytes(full.read_bytes()[:-1])
        site.await_finding("backup-damaged", "differs from what was uploaded")

        site.stop()
        site.store.rename(home / "unmounted")
        site.store.mkdir()
        site.start()
        wait_for("the note", lambda: list(site.store.glob("*-loss-*.meta")))
        site.restart(site.nodes[0])
        site.await_finding("backup-damaged", "have disappeared")


def stop_cleanly_damage_a_piece_and_end_the_backup(home: Path, programs: Path) -> None:
    site = Site(home, programs, "a")
    (node,) = site.nodes
    with supervised(site.nodes):
        site.start(flags=["--backup-log-every=1h"])
        wait_for("the first upload", lambda: window(node).get("verified"))
        site.run("put", "last", "1")
        node.stop()
        assert site.restored_keys() == 1

        site.start()
        site.uploaded()
        piece = min(site.store.glob("*.log"))
        piece.write_bytes(piece.read_bytes()[::-1])
        site.await_finding("backup-damaged", piece.name)
        wait_for("a new series", lambda: site.quorractl("restore", site.url, "--dry-run").returncode == 0)

        assert "still has --backup-to" in site.run("backup", "forget", code=1)
        node.stop()
        site.store.rename(home / "unmounted")
        site.start()
        site.await_finding("backup-old", "does not exist")
        site.restart(node, "--backup-to=")
        site.await_finding("backup-old", "backup forget")
        site.run("backup", "forget")
        assert not site.findings() and not site.store.exists()


SCENARIOS = [start_empty_then_restore_and_drill, set_up_one_member_differently, encrypt_to_a_public_key_and_lose_files,
             stop_cleanly_damage_a_piece_and_end_the_backup]
