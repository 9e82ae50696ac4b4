"""Measures `config` and `catalog`, and prints a table for docs/performance.md. It does not judge the figures."""

import json
import statistics
import time
from collections.abc import Callable
from pathlib import Path

from harness import encode

from .deployment import CATALOG, PASSWORD, USER, Process, Site

IDLE_SECONDS = 10


def median(runs: int, action: Callable[[int], object]) -> str:
    seconds = []
    for number in range(runs):
        time.sleep(0.1)
        began = time.monotonic()
        action(number)
        seconds.append(time.monotonic() - began)
    return f"{statistics.median(seconds) * 1000:,.0f} ms"


def cpu_seconds(process: Process) -> float:
    return sum(int(it.read_text().split()[0]) for it in Path(f"/proc/{process.pid}/task").glob("*/schedstat")) / 1e9


def resident_megabytes(process: Process) -> float:
    return int(Path(f"/proc/{process.pid}/status").read_text().split("VmRSS:")[1].split()[0]) * 1024 / 1e6


def run(site: Site) -> str:
    rows = [("Measurement", "Result", "Target"), ("---",) * 3]
    site.write("one.j2", "{{ key('/app/key', 'none') }}")
    idle = {"`config render --watch`": site.render("one", "--template=one.j2"),
            "`catalog register --check-http`": site.register(site.addresses[0], "--ttl=10s")}
    node = site.nodes[0]
    node.token = node.v3("auth/authenticate", name=USER, password=PASSWORD)["token"]

    def put(number: int) -> None:
        node.v3("kv/put", key=encode("/app/key"), value=encode(str(number)))
        deadline = time.monotonic() + 30
        while site.read("one") != str(number):
            assert time.monotonic() < deadline, "the file was not replaced"
            time.sleep(0.001)

    rows.append(("From a put to the replaced file", median(21, put), "100 ms"))
    before = {name: cpu_seconds(process) for name, process in idle.items()}
    time.sleep(IDLE_SECONDS)
    for name, process in idle.items():
        share = (cpu_seconds(process) - before[name]) / IDLE_SECONDS
        rows.append((f"Idle {name}", f"{resident_megabytes(process):.1f} MB, {share:.2%} of a CPU", "15 MB"))

    for number in range(4000):
        site.write(f"files/{number % 40}/{number}", "x" * 100)
    rows.append(("Apply 4,000 files of 100 bytes", median(5, lambda it: site.apply("files", f"/app/{it}/")), "1 s"))

    # Nothing connects to these addresses.
    for number in range(10_000):
        host = f"127.1.{number // 250}.{number % 250 + 1}"
        record = {"host": host, "port": 80, "ttl": 5, "Addr": f"{host}:80", "Metadata": {"zone": "a"}}
        site.write(f"records/{number}", json.dumps(record))
        if number % 2500 == 2499:
            site.apply("records", f"{CATALOG}large/")

    def print_all(*command: str) -> None:
        assert site.run(*command).count("127.1.") == 10_000

    rows.append(("List 10,000 instances", median(5, lambda _: print_all("catalog", "list", "large")), "1 s"))
    render = "config", "render", "--template=builtin:haproxy"
    rows.append(("Render them for HAProxy", median(5, lambda _: print_all(*render)), "1 s"))
    return "".join("\n" + " | ".join(row) for row in rows)
