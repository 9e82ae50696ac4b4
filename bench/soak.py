"""A long load of mixed sizes and skewed rewrites, which shows whether Quorra's memory stays close to its live data."""

import statistics
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path
from typing import NamedTuple

from cluster import MEGABYTE, running
from loads import Bench
from report import markdown

PICTURE = "pictures/bench-soak.svg"
SAMPLES = 400


class Sample(NamedTuple):
    minute: float
    memory: float
    live: float


def measure(bench: Bench, minutes: float) -> list[Sample]:
    count, samples = bench.scaled(400_000), list[Sample]()
    with ThreadPoolExecutor() as pool, running(bench.server) as cluster:
        bench.fill(cluster, keys=count, value_bytes=4096)
        start = time.monotonic()
        load = pool.submit(bench.lasting, cluster, "skewed", 20_000, keys=count, value_bytes=32_768, clients=32,
                           rate=4_000, seconds=60 * minutes)
        while not samples or wait([load], timeout=60 * minutes / SAMPLES).not_done:
            live = int(cluster.request("maintenance/status")["dbSizeInUse"]) / MEGABYTE
            samples.append(Sample((time.monotonic() - start) / 60, cluster.memory_megabytes(), live))
        print(f"soak: {load.result()}", flush=True)
    return samples


def render(samples: list[Sample], output: Path) -> str:
    """Writes the plot, and returns the part of the performance page."""
    script = [
        "set terminal svg size 860,300 font 'sans-serif,12' background 'white'", "set grid ytics", "set border 3",
        "set tics nomirror", "set key above right", "set xlabel 'Minutes'", "set ylabel 'MB'", "set yrange [0:]",
        "$samples << end", *(" ".join(map(str, sample)) for sample in samples), "end",
        "plot $samples using 1:2 with lines lw 2 lc '#0072b2' title 'Resident memory', "
        "$samples using 1:3 with lines lw 2 lc '#009e73' title 'Live data'\n",
    ]
    (output / "docs" / PICTURE).write_text(subprocess.check_output(["gnuplot"], input="\n".join(script), text=True))
    ratios, last = [sample.memory / sample.live for sample in samples], samples[-1]
    table = markdown(
        ["Minutes", "Live data at the end, MB", "Memory / live data, median", "Highest"],
        [[f"{last.minute:.1f}", f"{last.live:,.0f}", f"{statistics.median(ratios):.2f}", f"{max(ratios):.2f}"]])
    return f"{table}\n\n![Memory and live data during the soak]({PICTURE})"
