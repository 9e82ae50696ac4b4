"""Turns measurements into the tables and plots of the manual.

A page has each generated part between `<!-- bench: NAME -->` and `<!-- /bench -->`.
"""

import re
import statistics
import subprocess
from dataclasses import dataclass
from pathlib import Path

from loads import Figures

# The figures of each run, by row and then by server.
Section = dict[str, dict[str, list[Figures]]]

COLORS = {"etcd": "#d55e00", "Quorra": "#0072b2"}
HEADINGS = {
    "rate": "Requests/s", "cpu": "CPU per request, µs", "p99": "p99 latency, ms", "worst": "Worst latency, ms",
    "memory": "Memory, MB", "disk": "Disk, MB", "fill": "Loading, s", "restart": "Restart, s",
    "worst_restart": "Worst restart, s", "gap": "Longest gap between writes, ms", "failed": "Failed requests",
    "slowest": "Slowest write, ms",
    "idle_cpu": "CPU per second, ms", "idle_wake_ups": "Wake-ups/s", "wake_ups": "Wake-ups per request",
    "relative_rate": "Requests/s, %", "relative_cpu": "CPU per request, %", "relative_p99": "p99 latency, %",
}


@dataclass(frozen=True)
class Layout:
    subject: str
    columns: tuple[str, ...] = ("rate", "cpu", "p99")
    has_plot: bool = False


LAYOUTS = {
    "machine": Layout("Loop", ("rate", "cpu")),
    "requests": Layout("Request"),
    "kubernetes": Layout("Request", ("rate", "cpu", "p99", "memory")),
    "idle": Layout("Load", ("idle_cpu", "idle_wake_ups")),
    "quiet": Layout("Load", ("cpu", "wake_ups")),
    "large": Layout("Data", ("fill", "memory", "disk", "p99", "worst", "restart", "worst_restart")),
    "keys": Layout("Keys", ("cpu", "p99", "memory", "disk", "restart"), has_plot=True),
    "values": Layout("Value size, bytes", has_plot=True),
    "connections": Layout("Connections", ("rate", "cpu", "p99", "memory"), has_plot=True),
    "watchers": Layout("Watchers", has_plot=True),
    "members": Layout("Members"),
    "failover": Layout("Failure", ("gap", "failed", "slowest")),
    "floods": Layout("Flood", ("p99", "worst")),
    "limited": Layout("Limited flood", ("p99", "worst")),
    "audit": Layout("Request", ("relative_rate", "relative_cpu", "relative_p99")),
}
# The README's table: label, section, row and figure.
HEADLINES = [
    ("Three members, mutual TLS, watchers: Kubernetes updates/s", "kubernetes", "Kubernetes update", "rate"),
    ("The same: CPU per update, µs", "kubernetes", "Kubernetes update", "cpu"),
    ("One member: puts/s", "requests", "Put", "rate"),
    ("One member: linearizable reads/s", "requests", "Linearizable read", "rate"),
    ("4.1 GB of data: p99 latency of puts, ms", "large", "4.1 GB", "p99"),
    ("4.1 GB of data: worst restart, s", "large", "4.1 GB", "worst_restart"),
    ("4.1 GB of data: memory, MB", "large", "4.1 GB", "memory"),
]


def median(runs: list[Figures], figure: str) -> str:
    """Rounded to three significant digits, or to two below 100."""
    value = statistics.median(run[figure] for run in runs)
    return f"{float(f'{value:.3g}'):,.0f}" if value >= 10 else f"{value:.2g}"


def markdown(headings: list[str], rows: list[list[str]]) -> str:
    return "\n".join([" | ".join(headings), "|".join("---" for _ in headings), *map(" | ".join, rows)])


def table(layout: Layout, section: Section) -> str:
    rows = [
        [label, *(" / ".join(median(runs, column) for runs in servers.values()) for column in layout.columns)]
        for label, servers in section.items()
    ]
    return markdown([layout.subject, *(HEADINGS[column] for column in layout.columns)], rows)


def plot(layout: Layout, section: Section) -> str:
    """CPU and latency in SVG. The error bars reach from the lowest run to the highest."""
    ticks = ", ".join(f"'{label}' {position}" for position, label in enumerate(section))
    curves = [f"'-' with yerrorlines lw 2 pt 7 ps 0.5 lc '{color}' title '{name}'" for name, color in COLORS.items()]
    script = [
        "set encoding utf8", "set terminal svg size 860,300 font 'sans-serif,12' background 'white'",
        "set multiplot layout 1,2", "set logscale y", "set grid ytics", "set border 3", "set tics nomirror",
        "set key above right", f"set xlabel '{layout.subject}'", f"set xtics ({ticks})",
        f"set xrange [-0.3:{len(section) - 0.7}]",
    ]
    for figure in "cpu", "p99":
        script += [f"set ylabel '{HEADINGS[figure]}'", f"plot {', '.join(curves)}"]
        for server in COLORS:
            for position, servers in enumerate(section.values()):
                # A very short load can measure no CPU time, and a logarithmic axis has no zero.
                values = [max(run[figure], 0.01) for run in servers[server]]
                script.append(f"{position} {statistics.median(values)} {min(values)} {max(values)}")
            script.append("e")
    return subprocess.check_output(["gnuplot"], input="\n".join([*script, "unset multiplot\n"]), encoding="utf-8")


def published_lines(name: str, source: Path) -> list[str]:
    page = (source / "docs/performance.md").read_text()
    return page.partition(f"<!-- bench: {name} -->")[2].partition("<!-- /bench -->")[0].strip().splitlines()


def published_setups(source: Path) -> dict[str, list[str]]:
    """The servers, the machine and the number of runs behind each table of the performance page."""
    rows = [line.split(" | ") for line in published_lines("setup", source)[2:]]
    return {name: setup for names, *setup in rows for name in names.split(", ")}


def setup_table(setups: dict[str, list[str]]) -> str:
    tables: dict[tuple[str, ...], list[str]] = {}
    for name, setup in setups.items():
        tables.setdefault(tuple(setup), []).append(name)
    rows = [[", ".join(names), *setup] for setup, names in tables.items()]
    return markdown(["Tables", "Servers", "Machine", "Runs of each load"], rows)


def published(name: str, source: Path) -> Section:
    """The medians in a table of the performance page, if it compares both servers in today's columns."""
    columns = LAYOUTS[name].columns
    section: Section = {}
    for line in published_lines(name, source):
        label, *cells = line.split(" | ")
        pairs = [cell.replace(",", "").split(" / ") for cell in cells if " / " in cell]
        if len(pairs) == len(columns):
            section[label] = {
                server: [{column: float(pair[side]) for column, pair in zip(columns, pairs, strict=True)}]
                for side, server in enumerate(COLORS)
            }
    return section


def write(results: dict[str, Section], texts: dict[str, str], source: Path, output: Path) -> None:
    """Copies the pages from `source` to `output`, with `texts` and the sections that were measured."""
    parts = dict(texts)
    for name, section in results.items():
        layout, picture = LAYOUTS[name], f"pictures/bench-{name}.svg"
        parts[name] = table(layout, section)
        if layout.has_plot:
            (output / "docs" / picture).write_text(plot(layout, section))
            parts[name] += f"\n\n![CPU and latency of the table above]({picture})"
    results = {section: published(section, source) for _, section, _, _ in HEADLINES} | results
    if all(row in results.get(section, {}) for _, section, row, _ in HEADLINES):
        rows = [
            [label, *(median(results[section][row][server], figure) for server in COLORS)]
            for label, section, row, figure in HEADLINES
        ]
        parts["headlines"] = markdown(["Load", *COLORS], rows)

    def replace(match: re.Match[str]) -> str:
        name = match[1]
        return f"<!-- bench: {name} -->\n\n{parts[name]}\n\n<!-- /bench -->" if name in parts else match[0]

    for page in "README.md", "docs/performance.md":
        text = re.sub(r"<!-- bench: (\w+) -->.*?<!-- /bench -->", replace, (source / page).read_text(), flags=re.DOTALL)
        (output / page).write_text(text)
