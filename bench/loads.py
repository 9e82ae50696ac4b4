"""The loads. Each function in SECTIONS measures one table of the performance page, for one server."""

import json
import os
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import dataclass
from pathlib import Path

from cluster import FIRST_PORT, BenchmarkError, Cluster, running

Figures = dict[str, float]
Rows = Iterator[tuple[str, Figures]]

SECONDS = 2
DEFAULTS = {"connections": 16, "clients": 256, "keys": 10_000, "value_bytes": 256}


@dataclass(frozen=True)
class Bench:
    server: Path
    generator: Path
    # Multiplies the duration of each load and the large counts.
    scale: float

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
    yield "Put, one client", bench.on_new_cluster("put", connections=1, clients=1)
    yield "Put", bench.on_new_cluster("put")
    yield "Put, mutual TLS", bench.on_new_cluster("put", tls=True)
    yield "Kubernetes update", bench.on_new_cluster("update")
    yield "Linearizable read", bench.on_new_cluster("get")


def kubernetes(bench: Bench) -> Rows:
    for label, operation in ("Put", "put"), ("Kubernetes update", "update"):
        yield label, bench.on_new_cluster(
            operation, members=3, tls=True, connections=6, clients=192, value_bytes=2048, watchers={"all_keys": 3},
            requests=bench.scaled(40_000), seconds=None)


def large(bench: Bench) -> Rows:
    count = bench.scaled(1_000_000)
    with ThreadPoolExecutor() as pool, running(bench.server) as cluster:
        filled = bench.fill(cluster, keys=count, value_bytes=4096)
        rewriting = pool.submit(bench.load, cluster, "put", keys=count, value_bytes=4096, connections=8, clients=32,
                                rate=2_000, seconds=30 * bench.scale)
        for _ in range(2):
            if wait([rewriting], timeout=10).not_done:
                cluster.compact()
        yield f"{count * (32 + 4096) / 1e9:.2g} GB", rewriting.result() | filled | restart(cluster, count)


def keys(bench: Bench) -> Rows:
    for count in map(bench.scaled, (10_000, 100_000, 1_000_000, 10_000_000)):
        with running(bench.server) as cluster:
            filled = bench.fill(cluster, keys=count) | restart(cluster, count)
            yield f"{count:,}", bench.load(cluster, "put", keys=count) | filled


def values(bench: Bench) -> Rows:
    for size in 16, 256, 4096, 65_536, 1_048_576:
        yield f"{size:,}", bench.on_new_cluster("put", value_bytes=size, clients=32)


def connections(bench: Bench) -> Rows:
    for count in sorted(set(map(bench.scaled, (1, 10, 100, 1_000, 10_000)))):
        yield f"{count:,}", bench.on_new_cluster("get", connections=count, clients=count)


def watchers(bench: Bench) -> Rows:
    for count in sorted(set(map(bench.scaled, (100, 1_000, 10_000, 100_000)))):
        yield f"{count:,}", bench.on_new_cluster("put", watchers={"one_key": count})


def members(bench: Bench) -> Rows:
    for count in 1, 3, 5:
        yield str(count), bench.on_new_cluster("put", members=count, connections=15)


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
    for level, flags in ("off", []), ("all", ["--audit-log=audit", "--audit-level=all"]):
        with running(bench.server, flags=flags) as cluster:
            bench.fill(cluster)
            for operation in "put", "get":
                yield f"{operation.title()}, {level}", bench.load(cluster, operation)


# These do not run on etcd.
OWN_SECTIONS = {"machine": "no server", "limited": "Quorra", "audit": "Quorra"}
SECTIONS: dict[str, Callable[[Bench], Rows]] = {
    section.__name__: section
    for section in (
        machine, requests, kubernetes, large, keys, values, connections, watchers, members, floods, limited, audit)
}
