"""Members that form a cluster, and `quorractl` for them."""

import subprocess
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from .member import Node
from .waiting import wait_for

LOG_LINES = 15


def quorractl(programs: Path, *arguments: str | Path) -> subprocess.CompletedProcess[str]:
    command = [programs / "quorractl", *arguments]
    return subprocess.run(command, check=False, capture_output=True, text=True, timeout=300)


def set_initial_cluster(nodes: Sequence[Node]) -> None:
    """Gives each of them an `--initial-cluster` that lists them all."""
    for node in nodes:
        node.cluster = ",".join(f"{it.name}={it.peer_url}" for it in nodes)


def await_equal_hashes(nodes: Sequence[Node]) -> None:
    wait_for("equal hashes", lambda: len({node.v3("maintenance/hashkv")["hash"] for node in nodes}) == 1)


def print_logs(nodes: Sequence[Node]) -> None:
    """Prints the end of each log, without debug messages."""
    for node in (it for it in nodes if it.log.exists()):
        lines = [line for line in node.log.read_text().splitlines() if '"debug"' not in line]
        print(f"--- {node.log}", *lines[-LOG_LINES:], sep="\n", flush=True)


@contextmanager
def supervised(nodes: Sequence[Node]) -> Iterator[None]:
    """Kills these members at the end. After a failure, it first prints the end of their logs."""
    try:
        yield
    except BaseException:
        print_logs(nodes)
        raise
    finally:
        for node in nodes:
            node.stop(kill=True)


class Cluster:
    """Initial members with common flags. None runs until it is started."""

    def __init__(self, home: Path, programs: Path, names: Iterable[str] = "abc", flags: Sequence[str] = ()) -> None:
        self.programs, self.flags = programs, list(flags)
        self.nodes = [Node(home, name) for name in names]
        # Flags for `quorractl`, such as `--user`.
        self.client_flags: list[str] = []
        set_initial_cluster(self.nodes)

    def launch(self, node: Node, *flags: str) -> None:
        """Starts a member without waiting for it."""
        node.start(self.programs / "quorra", *self.flags, *flags)

    def start(self, *nodes: Node, flags: Sequence[str] = ()) -> None:
        """Starts these members, or else all, and waits until they are healthy."""
        for node in nodes or self.nodes:
            self.launch(node, *flags)
        for node in nodes or self.nodes:
            node.wait_until_healthy()

    def refusal(self, node: Node, *flags: str) -> str:
        """Starts a member that must exit with code 1, and returns the last line of its log."""
        self.launch(node, *flags)
        code = node.wait_for_exit()
        assert code == 1, f"{node.name} has exited with code {code}"
        return node.log.read_text().splitlines()[-1]

    def stop(self) -> None:
        for node in self.nodes:
            node.stop(kill=True)

    def endpoints(self) -> list[Node]:
        """The members to which `quorractl` connects."""
        return self.nodes

    def command(self, *arguments: str) -> list[str | Path]:
        endpoints = ",".join(node.url for node in self.endpoints())
        return [self.programs / "quorractl", f"--endpoints={endpoints}", *self.client_flags, *arguments]

    def quorractl(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        return quorractl(self.programs, *self.command(*arguments)[1:])
