"""The loads. Each function in SECTIONS measures one table of the performance page, for one server."""

import json
import os
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import dataclass, field
from pathlib import Path

import leader_failure
from cluster import FIRST_PORT, PATIENCE_SECONDS, BenchmarkError, Cluster, running

Figures = dict[str, float]
Rows = Iterator[tuple[str, Figures]]

SECONDS = 2
# Quorra writes a snapshot after 256 MB of WAL at the earliest. The headline loads last for several.
LASTING_SECONDS = 40
# After this time, the work of a start is over.
SETTLING_SECONDS = 15
DEFAULTS = {"connections": 16, "clients": 256, "keys": 10_000, "value_bytes": 256}


@dataclass(frozen=True)
class Bench:
    server: Path
    generator: Path
    # Multiplies the duration of each load and the large counts.
    scale: float
    # The labels of the rows to measure; empty for all.
    rows: tuple[str, ...] = ()
    # Whether a restart takes longer late in the cycle of snapshots.
    has_cycle: bool = False
    # Collects the puts of the failover loads, for their plot.
    traces: leader_failure.Traces = field(default_factory=dict)

    def wants(self, label: str) -> bool:
        return not self.rows or label in self.rows

    def wanted(self, counts: Iterable[int]) -> list[int]:
        return [count for count in sorted(set(counts)) if self.wants(f"{count:,}")]

    def scaled(self, count: int) -> int:
        return max(1, round(count * self.scale))

    def generate(self, task: object, cpu_seconds: Callable[[], float] | None = None) -> Figures:
        with subprocess.Popen([self.generator, json.dumps(task)], stdout=subprocess.PIPE) as process:
            assert process.stdout
            lines = [(line, cpu_seconds() if cpu_seconds else 0) for line in process.stdout]
        if process.returncode != 0:
            raise BenchmarkError(f"this load has failed on {self.server}: {task}")
        (_, cpu_before), (results, cpu_after) = lines
        figures: Figures = json.loads(results)
        if cpu_seconds:
            figures["cpu"] = (cpu_after - cpu_before) * 1e6 / figures["requests"]
        return figures

    def load(self, cluster: Cluster, operation: str, **settings: object) -> Figures:
        """`settings` are the fields of `Load` in load/requests.rs."""
        task = {
            **DEFAULTS, "operation": operation, "seconds": SECONDS * self.scale,
            "endpoints": [cluster.url(port) for port in cluster.ports],
            "certificates": str(cluster.home) if cluster.tls else None, **settings,
        }
        return self.generate({"requests": task}, cluster.cpu_seconds) | {"memory": cluster.memory_megabytes()}

    def lasting(self, cluster: Cluster, operation: str, history: int, **settings: object) -> Figures:
        """A long load. Compactions keep between `history` revisions and twice as many, on a fast or a slow server."""
        history, compacted, compactions, snapshots = max(self.scaled(history), 10_000), 0, 0, set[str]()
        settings = {"seconds": LASTING_SECONDS * self.scale} | settings
        with ThreadPoolExecutor() as pool:
            load = pool.submit(self.load, cluster, operation, **settings)
            while wait([load], timeout=0.25).not_done:
                snapshots.update(cluster.snapshots())
                if (revision := cluster.revision() - history) >= compacted + history:
                    cluster.request("kv/compaction", revision=revision)
                    compacted, compactions = revision, compactions + 1
        return load.result() | {"compactions": compactions, "snapshots": len(snapshots)}

    def fill(self, cluster: Cluster, **settings: object) -> Figures:
        filled = self.load(cluster, "fill", clients=16, seconds=None, **settings)
        return {"fill": filled["seconds"], "memory": filled["memory"], "disk": cluster.disk_megabytes()}

    def on_new_cluster(self, operation: str, members: int = 1, tls: bool = False, **settings: object) -> Figures:
        with running(self.server, members, tls) as cluster:
            if operation == "get":
                self.fill(cluster)
            return self.load(cluster, operation, **settings)


def restart(cluster: Cluster, expected_keys: int) -> Figures:
    cluster.kill()
    start = time.monotonic()
    cluster.start()
    seconds = time.monotonic() - start
    count = int(cluster.request("kv/range", key="AA==", range_end="AA==", count_only=True).get("count", 0))
    if count != expected_keys:
        raise BenchmarkError(f"{cluster.binary} has {count} of {expected_keys} keys after a restart")
    return {"restart": seconds}


def machine(bench: Bench) -> Rows:
    count, record = bench.scaled(4_000), os.urandom(320)
    with tempfile.TemporaryFile(buffering=0) as file:
        # As in the WAL, the space is written beforehand, so that a sync changes no metadata.
        for _ in range(count):
            file.write(bytes(len(record)))
        os.fsync(file)
        file.seek(0)
        start, cpu = time.monotonic(), time.process_time()
        for _ in range(count):
            file.write(record)
            os.fdatasync(file)
        figures = {"rate": count / (time.monotonic() - start), "cpu": (time.process_time() - cpu) * 1e6 / count}
    yield "`write` and `fdatasync`", figures
    for label, count in ("1 connection", 1), ("100 connections", 100):
        yield f"epoll echo, {label}", bench.generate({"echo": {"connections": count, "seconds": bench.scale}})


def requests(bench: Bench) -> Rows:
    if bench.wants("Put, one client"):
        yield "Put, one client", bench.on_new_cluster("put", connections=1, clients=1, seconds=10 * bench.scale)
    if bench.wants("Put"):
        with running(bench.server) as cluster:
            yield "Put", bench.lasting(cluster, "put", 100_000)
    for label, operation, tls in (
        ("Put, mutual TLS", "put", True), ("Kubernetes update", "update", False), ("Linearizable read", "get", False),
    ):
        if bench.wants(label):
            yield label, bench.on_new_cluster(operation, tls=tls)


def kubernetes(bench: Bench) -> Rows:
    for label, operation in ("Put", "put"), ("Kubernetes update", "kubernetes"):
        if bench.wants(label):
            with running(bench.server, members=3, tls=True) as cluster:
                yield label, bench.lasting(
                    cluster, operation, 20_000, connections=6, clients=192, value_bytes=2048, watchers={"all_keys": 3})


def light_load(bench: Bench, load: Callable[[Cluster], float]) -> tuple[float, float]:
    """The CPU seconds and the wake-ups of three members, divided by what `load` returns."""
    with running(bench.server, members=3) as cluster:
        time.sleep(SETTLING_SECONDS * bench.scale)
        before, units, after = cluster.scheduled(), load(cluster), cluster.scheduled()
    return (after[0] - before[0]) / units, (after[1] - before[1]) / units


def idle(bench: Bench) -> Rows:
    def sleep(_: Cluster) -> float:
        time.sleep(seconds := 30 * bench.scale)
        return seconds

    cpu, wake_ups = light_load(bench, sleep)
    yield "Idle", {"idle_cpu": cpu * 1e3, "idle_wake_ups": wake_ups}


def quiet(bench: Bench) -> Rows:
    def put(cluster: Cluster) -> float:
        return bench.load(cluster, "put", connections=3, clients=3, keys=500, value_bytes=2048, rate=50,
                          seconds=30 * bench.scale)["requests"]

    cpu, wake_ups = light_load(bench, put)
    yield "50 puts/s", {"cpu": cpu * 1e6, "wake_ups": wake_ups}


def reach_end_of_cycle(bench: Bench, cluster: Cluster, count: int) -> None:
    """Rewrites keys until there is a snapshot, the longest WAL after it, and most of the next snapshot."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    for _ in range(20):
        while written := sum(cluster.snapshots("*.snap.tmp").values()):
            if cluster.snapshots() and written > 0.8 * count * 4096:
                return
            if time.monotonic() > deadline:
                raise BenchmarkError(f"{bench.server} does not finish its snapshot")
            time.sleep(0.02)
        bench.fill(cluster, keys=max(1, count // 8), value_bytes=4096)
        cluster.compact()
        time.sleep(0.2 * bench.scale)
    # A trial can be too small for any snapshot.
    if bench.scale >= 1:
        raise BenchmarkError(f"{bench.server} has not begun a second snapshot")


def large(bench: Bench) -> Rows:
    count = bench.scaled(1_000_000)
    with ThreadPoolExecutor() as pool, running(bench.server) as cluster:
        filled = bench.fill(cluster, keys=count, value_bytes=4096)
        rewriting = pool.submit(bench.load, cluster, "put", keys=count, value_bytes=4096, connections=8, clients=32,
                                rate=2_000, seconds=30 * bench.scale)
        for _ in range(2):
            if wait([rewriting], timeout=10).not_done:
                cluster.compact()
        figures = rewriting.result() | filled | restart(cluster, count)
        slowest = figures["restart"]
        if bench.has_cycle:
            reach_end_of_cycle(bench, cluster, count)
            slowest = max(slowest, restart(cluster, count)["restart"])
        yield f"{count * (32 + 4096) / 1e9:.2g} GB", figures | {"worst_restart": slowest}


def keys(bench: Bench) -> Rows:
    for count in bench.wanted(map(bench.scaled, (10_000, 100_000, 1_000_000, 10_000_000))):
        with running(bench.server) as cluster:
            filled = bench.fill(cluster, keys=count) | restart(cluster, count)
            yield f"{count:,}", bench.load(cluster, "put", keys=count) | filled


def values(bench: Bench) -> Rows:
    for size in bench.wanted((16, 256, 4096, 65_536, 1_048_576)):
        yield f"{size:,}", bench.on_new_cluster("put", value_bytes=size, clients=32)


def connections(bench: Bench) -> Rows:
    for count in bench.wanted(map(bench.scaled, (1, 10, 100, 1_000, 10_000))):
        yield f"{count:,}", bench.on_new_cluster("get", connections=count, clients=count)


def watchers(bench: Bench) -> Rows:
    for count in bench.wanted(map(bench.scaled, (100, 1_000, 10_000, 100_000))):
        yield f"{count:,}", bench.on_new_cluster("put", watchers={"one_key": count})


def members(bench: Bench) -> Rows:
    for count in bench.wanted((3, 5)):
        yield str(count), bench.on_new_cluster("put", members=count, connections=15)


def failover(bench: Bench) -> Rows:
    for label, fault in leader_failure.FAULTS.items():
        if bench.wants(label):
            with running(bench.server, members=3) as cluster:
                puts = leader_failure.measure(cluster, fault, bench.scale)
            bench.traces.setdefault(label, []).append(puts)
            yield label, leader_failure.figures(puts)


def beside_floods(bench: Bench, limit: int | None) -> Rows:
    """The quiet client connects by a Unix socket, so that it does not share the flood's identity."""
    count = bench.scaled(50_000)
    flags = [f"--listen-client-urls=http://127.0.0.1:{FIRST_PORT},unix://quiet:0"]
    with ThreadPoolExecutor() as pool, running(bench.server, flags=flags) as cluster:
        def quiet() -> Figures:
            socket = f"unix://{cluster.home}/quiet:0"
            return bench.load(cluster, "put", endpoints=[socket], keys=count, connections=1, clients=1, rate=200)

        bench.fill(cluster, keys=count)
        if limit:
            cluster.request("quorra/limit/set", identity="127.0.0.1", requests=limit)
        yield "None", quiet()
        for label, operation, clients in ("Puts", "put", 1024), ("Lists", "list", 8), ("Compares", "compare", 8):
            flood = pool.submit(bench.load, cluster, operation, keys=count, connections=4, clients=clients,
                                seconds=2 * SECONDS * bench.scale)
            wait([flood], timeout=SECONDS * bench.scale / 2)
            yield label, quiet()
            flood.result()


def floods(bench: Bench) -> Rows:
    return beside_floods(bench, None)


def limited(bench: Bench) -> Rows:
    return beside_floods(bench, 1_000)


def audit(bench: Bench) -> Rows:
    def measure(flags: list[str]) -> dict[str, Figures]:
        with running(bench.server, flags=flags) as cluster:
            bench.fill(cluster)
            return {operation: bench.load(cluster, operation) for operation in ("put", "get")}

    plain, audited = measure([]), measure(["--audit-log=audit", "--audit-level=all"])
    for operation, figures in audited.items():
        # A very short load can measure no CPU time.
        yield operation.title(), {
            f"relative_{name}": 100 * figures[name] / max(plain[operation][name], 0.01)
            for name in ("rate", "cpu", "p99")
        }


# These do not run on etcd.
OWN_SECTIONS = {"machine": "no server", "limited": "Quorra", "audit": "Quorra"}
SECTIONS: dict[str, Callable[[Bench], Rows]] = {
    section.__name__: section
    for section in (
        machine, requests, kubernetes, idle, quiet, large, keys, values, connections, watchers, members, failover,
        floods, limited, audit)
}
