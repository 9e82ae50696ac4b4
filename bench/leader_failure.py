"""Puts at the followers of a leader that fails, and the plot of their latency."""

import contextlib
import http.client
import itertools
import signal
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from cluster import BenchmarkError, Cluster

FAULTS = {"Leader killed": signal.SIGKILL, "Leader frozen": signal.SIGSTOP}
PUTS_PER_SECOND = 100
# The load begins so long before the failure, and ends so long after the recovery.
MARGIN_SECONDS = 3
# Longer than the 7 s after which both servers fail a request.
TIMEOUT_SECONDS = 10
RECOVERY_SECONDS_MAX = 60


@dataclass(frozen=True)
class Put:
    """The times are seconds since the failure."""

    sent: float
    ended: float
    succeeded: bool

    @property
    def milliseconds(self) -> float:
        return (self.ended - self.sent) * 1000


# The puts of each run, by fault.
Traces = dict[str, list[list[Put]]]


def leader_of(cluster: Cluster) -> int:
    for index, port in enumerate(cluster.ports):
        status = cluster.request("maintenance/status", port)
        if status.get("leader") == status["header"]["member_id"]:
            return index
    raise BenchmarkError(f"{cluster.binary} has lost its leader before the failure. Use an idle machine")


def measure(cluster: Cluster, fault: signal.Signals, scale: float) -> list[Put]:
    """Puts start at a fixed rate without waiting for earlier ones, and none is retried."""
    leader, recovered = leader_of(cluster), threading.Event()
    followers = itertools.cycle(port for port in cluster.ports if port != cluster.ports[leader])
    margin, timeout = max(1, round(MARGIN_SECONDS * PUTS_PER_SECOND * scale)), max(2, TIMEOUT_SECONDS * scale)

    def put(port: int, is_after_failure: bool) -> tuple[float, float, bool]:
        sent, succeeded = time.monotonic(), False
        with contextlib.suppress(OSError, http.client.HTTPException, BenchmarkError):
            cluster.request("kv/put", port, timeout, key="a2V5", value="dmFsdWU=")
            succeeded = True
        if succeeded and is_after_failure:
            recovered.set()
        return sent, time.monotonic(), succeeded

    with ThreadPoolExecutor(round(timeout * PUTS_PER_SECOND)) as pool:
        schedule, futures = itertools.count(time.monotonic(), 1 / PUTS_PER_SECOND), []

        def send(count: int, is_after_failure: bool) -> None:
            for due in itertools.islice(schedule, count):
                time.sleep(max(0, due - time.monotonic()))
                futures.append(pool.submit(put, next(followers), is_after_failure))

        send(margin, False)
        cluster.processes[leader].send_signal(fault)
        failure = time.monotonic()
        while not recovered.is_set():
            if time.monotonic() > failure + RECOVERY_SECONDS_MAX:
                raise BenchmarkError(f"{cluster.binary} accepts no write after the failure of its leader")
            send(1, True)
        send(margin, True)
    return [Put(sent - failure, ended - failure, ok) for sent, ended, ok in (it.result() for it in futures)]


def figures(puts: list[Put]) -> dict[str, float]:
    successes = sorted([puts[0].sent, *(put.ended for put in puts if put.succeeded)])
    return {
        "gap": max(later - earlier for earlier, later in itertools.pairwise(successes)) * 1000,
        "failed": sum(not put.succeeded for put in puts),
        "slowest": max(put.milliseconds for put in puts),
    }


def plot(servers: dict[str, Traces], colors: dict[str, str]) -> str:
    """SVG with a panel for each fault. It shows each server's run with the median gap."""
    script = [
        "set encoding utf8", "set terminal svg size 860,340 font 'sans-serif,12' background 'white'",
        "set multiplot layout 1,2", "set logscale y", "set grid ytics", "set border 3", "set tics nomirror",
        "set ytics ('1 ms' 1, '10 ms' 10, '100 ms' 100, '1 s' 1000, '10 s' 10000)", "set yrange [0.1:20000]",
        f"set xrange [-1:{MARGIN_SECONDS}]", "set xtics 1", "set ylabel 'Write latency'",
        "set xlabel 'Start of the write, seconds after the failure'", "set bmargin 6",
        "set key below maxrows 2 reverse Left samplen 1",
    ]
    for label in FAULTS:
        curves, data = [], []
        for server, traces in servers.items():
            runs = sorted(traces[label], key=lambda run: figures(run)["gap"])
            for succeeded in True, False:
                puts = [put for put in runs[len(runs) // 2] if put.succeeded == succeeded]
                style, title = ("pt 7 ps 0.3", "succeeded") if succeeded else ("pt 2 ps 0.7", f"{len(puts)} failed")
                source = "'-'" if puts else "keyentry"
                curves.append(f"{source} with points {style} lc '{colors[server]}' title '{server}: {title}'")
                if puts:
                    data += [*(f"{put.sent} {put.milliseconds}" for put in puts), "e"]
        script += [f"set title '{label}'", f"plot {', '.join(curves)}", *data]
    return subprocess.check_output(["gnuplot"], input="\n".join([*script, "unset multiplot\n"]), encoding="utf-8")
