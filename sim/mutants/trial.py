"""Runs the simulator against mutants.

A seed always gives the same run, which saves most of the work:

- A mutant is only tried with the seeds that trigger it.
- Mutants that have never changed a trace are tried together, and singly only where the trace changes.
"""

import os
import re
import resource
import subprocess
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

Seed = tuple[str, int]
# A run beyond these limits kills its mutant. The longest normal run needs a fraction of each.
CPU_SECONDS, MEMORY_BYTES = 30, 4 << 30
FIRST_RUNS = 8


@dataclass
class Run:
    # The rule that broke; empty if the run passed.
    failure: str
    trace_hash: str
    reached: set[int]
    triggered: set[int]


def in_parallel[T, R](work: Callable[[T], R], items: Iterable[T]) -> list[R]:
    with ThreadPoolExecutor(os.cpu_count()) as pool:
        return list(pool.map(work, items))


class Trial:
    def __init__(self, simulator: Path, seeds: list[Seed]) -> None:
        self.simulator = simulator
        self.baseline = dict(zip(seeds, in_parallel(lambda seed: self.run(seed, []), seeds), strict=True))
        # Only a seed that passes without mutants can kill one.
        self.failing = [seed for seed in seeds if self.baseline[seed].failure]
        self.killed: dict[int, tuple[Seed, str]] = {}
        self.changes_traces: set[int] = set()

    def run(self, seed: Seed, mutants: list[int]) -> Run:
        command = [str(self.simulator), "--world", seed[0], "--seed", str(seed[1])]
        environment = {"QUORRA_MUTANTS": ",".join(map(str, mutants))}
        pipe = subprocess.PIPE
        with subprocess.Popen(command, env=environment, stdout=pipe, stderr=pipe, errors="replace") as process:
            resource.prlimit(process.pid, resource.RLIMIT_CPU, (CPU_SECONDS, CPU_SECONDS))
            resource.prlimit(process.pid, resource.RLIMIT_AS, (MEMORY_BYTES, MEMORY_BYTES))
            output, errors = process.communicate()
        rule, trace_hash = re.search(r"(?m)^seed \d+: (.*)", output), re.search(r"trace hash (\w+)", output)
        failure = rule[1] if rule else "The run does not end, or exhausts memory." if process.returncode else ""
        triggered = set(map(int, re.findall(r"mutant (\d+) triggered", errors)))
        reached = set(map(int, re.findall(r"mutant (\d+) reached", errors))) | triggered
        return Run(failure, trace_hash[1] if trace_hash else "", reached, triggered)

    def seeds_of(self, mutant: int) -> list[Seed]:
        return [seed for seed, run in self.baseline.items() if mutant in run.triggered and not run.failure]

    def is_reached(self, mutant: int) -> bool:
        return any(mutant in run.reached for run in self.baseline.values())

    def is_silent(self, mutant: int) -> bool:
        return mutant not in self.killed and mutant not in self.changes_traces

    def try_singly(self, mutant: int, seeds: list[Seed]) -> None:
        for seed in seeds:
            run = self.run(seed, [mutant])
            if run.failure:
                self.killed[mutant] = (seed, run.failure)
                return
            if run.trace_hash != self.baseline[seed].trace_hash:
                self.changes_traces.add(mutant)

    def try_together(self, mutants: list[int], seed: Seed) -> None:
        baseline = self.baseline[seed]
        group = [mutant for mutant in mutants if mutant in baseline.triggered and self.is_silent(mutant)]
        if len(group) == 1:
            self.try_singly(group[0], [seed])
        elif group and not baseline.failure:
            run = self.run(seed, group)
            if run.failure or run.trace_hash != baseline.trace_hash:
                self.try_together(group[::2], seed)
                self.try_together(group[1::2], seed)

    def try_all(self, mutants: list[int], runs: int) -> None:
        """A mutant that changes traces gets at most `runs` seeds, because it must run alone."""
        in_parallel(lambda mutant: self.try_singly(mutant, self.seeds_of(mutant)[:FIRST_RUNS]), mutants)
        print(f"{len(self.killed)} killed by their first {FIRST_RUNS} seeds", flush=True)
        in_parallel(lambda seed: self.try_together(mutants, seed), self.baseline)
        left = sorted(self.changes_traces - self.killed.keys())
        print(f"{len(self.killed)} killed; trying {len(left)} more singly", flush=True)
        in_parallel(lambda mutant: self.try_singly(mutant, self.seeds_of(mutant)[FIRST_RUNS:runs]), left)
