"""A cluster of Quorra or etcd on loopback, and the resources that it uses."""

import contextlib
import http.client
import json
import os
import re
import socket
import ssl
import subprocess
import tempfile
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

# Below the ports of the tests, and below those that the system gives to outgoing connections.
FIRST_PORT = 12_000
PATIENCE_SECONDS = 600
MEGABYTE = 1_000_000
SMALL_MEGABYTES, DISCARDED_MEGABYTES_PER_SECOND = 700, 1_000


class BenchmarkError(Exception):
    """A measurement cannot be completed."""


def create_certificates(home: Path) -> ssl.SSLContext:
    """Creates a CA, and one certificate for all members and clients."""
    new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2"
    leaf = "-CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1"
    for name, options in ("ca", "-addext keyUsage=keyCertSign"), ("member", leaf):
        command = f"{new} -subj /CN={name} -keyout {name}.key -out {name}.crt {options}"
        subprocess.run(command.split(), cwd=home, check=True, capture_output=True)
    context = ssl.create_default_context(cafile=home / "ca.crt")
    context.load_cert_chain(home / "member.crt", home / "member.key")
    return context


class Cluster:
    """Members with default settings, except for a quota that no load reaches."""

    def __init__(self, binary: Path, home: Path, members: int, tls: bool, extra_flags: Sequence[str]) -> None:
        self.binary, self.home, self.extra_flags = binary, home, extra_flags
        self.tls = create_certificates(home) if tls else None
        # The client ports. Each member's peer port is the next one.
        self.ports = [FIRST_PORT + 2 * number for number in range(members)]
        self.processes: list[subprocess.Popen[bytes]] = []

    def url(self, port: int) -> str:
        return f"{'https' if self.tls else 'http'}://127.0.0.1:{port}"

    def flags(self, port: int) -> list[str]:
        client, peer = self.url(port), self.url(port + 1)
        members = ",".join(f"m{each}={self.url(each + 1)}" for each in self.ports)
        tls = ["cert-file=member.crt", "key-file=member.key", "trusted-ca-file=ca.crt", "client-cert-auth"]
        return [
            f"--name=m{port}", f"--data-dir=m{port}", f"--initial-cluster={members}",
            f"--listen-client-urls={client}", f"--advertise-client-urls={client}",
            f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}",
            f"--quota-backend-bytes={64 << 30}",
            *(f"--{side}{flag}" for side in ("", "peer-") for flag in tls if self.tls),
            *self.extra_flags,
        ]

    def start(self) -> None:
        """Returns when every member has served a linearizable read."""
        environment = {name: value for name, value in os.environ.items() if not name.startswith(("ETCD_", "QUORRA_"))}
        for port in self.ports:
            try:
                socket.create_server(("127.0.0.1", port)).close()
            except OSError as error:
                raise BenchmarkError(f"port {port} is in use. Stop the program that listens on it") from error
            with (self.home / "log").open("a") as log:
                command = [str(self.binary), *self.flags(port)]
                self.processes.append(subprocess.Popen(command, cwd=self.home, env=environment, stdout=log, stderr=log))
        deadline = time.monotonic() + PATIENCE_SECONDS
        while not all(map(self.serves, self.ports)):
            if time.monotonic() > deadline or any(process.poll() is not None for process in self.processes):
                raise BenchmarkError(f"{self.binary} does not start:\n{(self.home / 'log').read_text()[-2000:]}")
            time.sleep(0.01)

    def serves(self, port: int) -> bool:
        try:
            return bool(self.request("kv/range", port, key="AA=="))
        except (OSError, http.client.HTTPException, BenchmarkError):
            return False

    def kill(self) -> None:
        while self.processes:
            process = self.processes.pop()
            process.kill()
            process.wait()

    def request(self, method: str, port: int = FIRST_PORT, timeout: float = PATIENCE_SECONDS, **fields: object) -> Any:
        """Calls the JSON gateway."""
        connection = (
            http.client.HTTPSConnection("127.0.0.1", port, timeout=timeout, context=self.tls)
            if self.tls
            else http.client.HTTPConnection("127.0.0.1", port, timeout=timeout)
        )
        with contextlib.closing(connection):
            connection.request("POST", f"/v3/{method}", json.dumps(fields))
            response = connection.getresponse()
            if response.status != 200:
                raise BenchmarkError(f"{method}: {response.status} {response.read()!r}")
            return json.load(response)

    def revision(self) -> int:
        return int(self.request("kv/range", key="AA==")["header"]["revision"])

    def compact(self) -> None:
        self.request("kv/compaction", revision=self.revision())

    def snapshots(self, pattern: str = "*.snap") -> dict[str, int]:
        """The sizes of the first member's Raft snapshots, by name."""
        sizes = {}
        for path in (self.home / f"m{FIRST_PORT}/member/snap").glob(pattern):
            with contextlib.suppress(FileNotFoundError):
                sizes[path.name] = path.stat().st_size
        return sizes

    def proc_files(self, name: str) -> list[str]:
        return [Path(f"/proc/{process.pid}/{name}").read_text() for process in self.processes]

    def cpu_seconds(self) -> float:
        """The user and system time of all members."""
        ticks = (field for stat in self.proc_files("stat") for field in stat.rpartition(")")[2].split()[11:13])
        return sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK")

    def scheduled(self) -> tuple[float, int]:
        """The CPU seconds and the wake-ups of all living threads. It is precise enough for an idle cluster."""
        nanoseconds = wake_ups = 0
        for process in self.processes:
            for path in Path(f"/proc/{process.pid}/task").glob("*/schedstat"):
                with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                    ran, _, runs = map(int, path.read_text().split())
                    nanoseconds, wake_ups = nanoseconds + ran, wake_ups + runs
        return nanoseconds / 1e9, wake_ups

    def memory_megabytes(self) -> float:
        """The resident memory of all members."""
        return sum(map(int, re.findall(r"VmRSS:\s*(\d+)", "".join(self.proc_files("status"))))) * 1024 / MEGABYTE

    def disk_megabytes(self) -> float:
        # du fails if a member deletes a file meanwhile, but still prints the sum.
        return int(subprocess.run(["du", "-sB1", self.home], capture_output=True).stdout.split()[0]) / MEGABYTE


@contextlib.contextmanager
def running(binary: Path, members: int = 1, tls: bool = False, flags: Sequence[str] = ()) -> Iterator[Cluster]:
    """A new cluster in a temporary directory."""
    with tempfile.TemporaryDirectory(prefix="quorra-bench-") as home:
        cluster = Cluster(binary, Path(home), members, tls, flags)
        try:
            cluster.start()
            yield cluster
        finally:
            cluster.kill()
            megabytes = cluster.disk_megabytes()
    # The file system discards the freed blocks after its next commit. That would delay the next load's syncs.
    with tempfile.TemporaryFile() as file:
        os.fsync(file)
    time.sleep(megabytes / DISCARDED_MEGABYTES_PER_SECOND if megabytes > SMALL_MEGABYTES else 0)
