"""Runs one transcript. The caller has entered new user, network, mount and process namespaces."""

import os
import re
import shutil
import subprocess
import time
from pathlib import Path

from . import HERE, ROOT, clients
from .transcript import Command, anchors, commands

HOSTS = ["infra1", "infra2", "infra3"]
SCENES = HERE / "scenes.sh"
# A reader takes a while to type the next command, so a client may be repeated for this long.
PATIENCE_SECONDS = 30
CLIENT = re.compile(r"(\w+=\$\()?(\S*quorractl|etcdctl|curl|journalctl) ")
# Stands in for cargo in the README. Each binary exists only once cargo would have built it.
CARGO = """case "$*" in
  "run -- dev") {ln} -s {built}/quorra target/debug && target/debug/quorra dev ;;
  build) {ln} -s {built}/quorractl target/debug ;;
  *) false ;;
esac"""


class Shell:
    """A bash that keeps its variables from one command to the next."""

    def __init__(self, *launcher: str) -> None:
        self.process = subprocess.Popen(
            [*launcher, "bash"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
        )

    def run(self, text: str) -> tuple[int, str]:
        assert self.process.stdin and self.process.stdout
        self.process.stdin.write(f"{{ {text}\n}} </dev/null; printf '\\0%d\\n' $?\n".encode())
        self.process.stdin.flush()
        output = ""
        for line in self.process.stdout:
            output += line.decode(errors="replace")
            if end := re.search(r"\0(\d+)\n$", output):
                return int(end[1]), output[: end.start()]
        return 1, output

    def require(self, text: str) -> None:
        status, output = self.run(text)
        if status != 0:
            raise SystemExit(f"\0{text}\n{output}")


def scene_name(document: Path, anchor: str = "") -> str:
    return "__".join(["scene", document.stem, *([anchor] if anchor else [])]).replace("-", "_")


def scenes() -> set[str]:
    return set(re.findall(r"^(scene__\w+)\(\)", SCENES.read_text(), re.M))


def unused_scenes(documents: list[Path]) -> list[str]:
    return sorted(scenes() - {scene_name(it, anchor) for it in documents for anchor in {"", *anchors(it)}})


def _workstation(document: Path, directory: Path, programs: Path | None) -> Shell:
    """A shell in a directory that looks like the repository after a build."""
    built, home, is_readme = programs or ROOT / "target/release", directory / "home", document == ROOT / "README.md"
    (home / "target").mkdir(parents=True)
    if programs and is_readme:
        (home / "target/debug").mkdir()
    elif is_readme:
        (home / "target/debug").symlink_to(ROOT / "target/debug")
    else:
        (home / "target/release").symlink_to(built)
    (home / "packaging").symlink_to(ROOT / "packaging")
    os.chdir(home)
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    if not is_readme:
        path = f"{built}:{HERE / 'bin'}:{directory / 'bin'}:{os.environ['PATH']}:/usr/sbin"
        (directory / "bin").mkdir()
        os.environ.update(PATH=path, HOME=str(home), STAGE=str(directory), DOCUMENT=str(document))
        shell = Shell()
        shell.require(f"source '{SCENES}'")
        return shell
    (home / "bin").mkdir()
    for tool in ("curl", "sh", "sleep"):
        (home / "bin" / tool).symlink_to(str(shutil.which(tool)))
    cargo = CARGO.format(ln=shutil.which("ln"), built=built) if programs else 'PATH=$toolchain command cargo "$@"'
    shell = Shell()
    shell.require(f"toolchain=$PATH PATH=$PWD/bin; cargo() {{ {cargo}; }}")
    return shell


def _holds(command: Command, shell: Shell, directory: Path) -> bool:
    text, terminal = command.text, directory / "terminal"
    in_own_terminal = "until Ctrl-C" in command.comment
    if in_own_terminal or text.endswith("&"):
        terminal.write_text("")
        shell.require(f"{text} >'{terminal}' 2>&1 &" if in_own_terminal else text)
        if not command.expected:
            shell.require("until curl -sf http://127.0.0.1:2379/health >/dev/null; do sleep 0.1; done")
            return True
    # `doctor` exits with an error for each finding, such as a slow disk on a busy machine.
    may_fail = " doctor" in text or any(line.startswith("Error") for line in command.expected)
    deadline = time.monotonic() + PATIENCE_SECONDS * bool(in_own_terminal or CLIENT.match(text))
    while True:
        status, output = (0, terminal.read_text()) if in_own_terminal else shell.run(text)
        if (status == 0 or (may_fail and command.expected)) and command.is_shown_by(output):
            if in_own_terminal:
                shell.require("kill $!")
            return True
        if time.monotonic() > deadline:
            print(f"{output}(exit code {status})")
            return False
        time.sleep(0.3)


def perform(document: Path, directory: Path, programs: Path | None, languages: list[str]) -> bool:
    """Runs the document's commands, and before each section its scene. Prints each command after a NUL."""
    shells = {"": _workstation(document, directory, programs)}
    pending = scenes()
    examples = [Command("", "", clients.command(it), "", ["hello"], False, "") for it in languages]
    for command in [*commands(document), *examples]:
        if command.is_slow or command.skipped:
            continue
        for scene in (scene_name(document), scene_name(document, command.anchor)):
            if scene in pending:
                pending.remove(scene)
                print(f"\0{scene}", flush=True)
                shells[""].require(f"(set -e; {scene})")
        for host in HOSTS if command.host == "each" else [command.host]:
            print(f"\0{host}$ {command.text}", flush=True)
            if host not in shells:
                shells[host] = Shell("on", host)
            if not _holds(command, shells[host], directory):
                for log in sorted(directory.glob("*/*.log")):
                    print(f"-- {log.parent.name}", *log.read_text().splitlines()[-3:], sep="\n")
                return False
    return True
