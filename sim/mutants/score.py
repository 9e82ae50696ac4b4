"""Measures how many small, random bugs the simulator finds. See docs/testing.md."""

import argparse
from collections import Counter
from pathlib import Path

from scratch import build
from sites import Site, all_sites, draw
from trial import Seed, Trial

ROOT = Path(__file__).resolve().parents[2]
# Drawn in addition, to take the place of mutants that do not compile.
SPARES = 30


def explanations() -> dict[str, tuple[str, str]]:
    """The kind and the reason of each survivor in survivors.txt, by its ID."""
    lines = (ROOT / "sim/mutants/survivors.txt").read_text().splitlines()
    rows = [[cell.strip() for cell in line.split(" | ")] for line in lines if line and not line.startswith("#")]
    return {row[0]: (row[1], row[-1]) for row in rows}


def interleaved(counts: dict[str, int]) -> list[Seed]:
    """The seeds of all worlds, in an order that takes turns between them."""
    seeds = [(world, seed) for world, count in counts.items() for seed in range(count)]
    return sorted(seeds, key=lambda seed: seed[1])


def outcome(trial: Trial, number: int) -> tuple[str, str]:
    if number in trial.killed:
        (world, seed), rule = trial.killed[number]
        return "killed", f"{world} seed {seed}: {rule}"
    if seeds := trial.seeds_of(number):
        effect = "changes traces" if number in trial.changes_traces else "changes no trace"
        return "survived", f"{effect}; {len(seeds)} seeds trigger it, first {seeds[0][0]} seed {seeds[0][1]}"
    return "never triggered", "reached" if trial.is_reached(number) else "not reached"


def report(trial: Trial, mutants: dict[int, Site]) -> None:
    known, counts, kinds = explanations(), Counter[str](), Counter[str]()
    for number, site in sorted(mutants.items(), key=lambda it: (it[0] not in trial.killed, it[1].path, it[1].line)):
        result, details = outcome(trial, number)
        counts[result] += 1
        print(f"{result}: {site.id} #{number} {site.path}:{site.line} {site.function}: {site.change}\n    {details}")
        if result != "killed":
            kind, reason = known.get(site.id, ("unexplained", "add it to sim/mutants/survivors.txt"))
            kinds[kind] += 1
            print(f"    {kind}: {reason}")
    print(", ".join(f"{count} {name}" for name, count in counts.items()))
    print("not killed:", ", ".join(f"{count} {kind}" for kind, count in sorted(kinds.items())) or "none")
    relevant = max(len(mutants) - kinds["equivalent"], 1)
    print(f"score: {counts['killed']} of {relevant} non-equivalent mutants, {counts['killed'] / relevant:.0%}")
    print(f"to replay one: QUORRA_MUTANTS=NUMBER {trial.simulator} --world WORLD --seed SEED")


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="sim/mutants/run", description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter
    )
    parser.add_argument("--sample", type=int, default=0, help="selects the random sample")
    parser.add_argument("--count", type=int, default=200, help="the number of mutants, at most 4000")
    parser.add_argument("--core", type=int, default=1000, help="the number of seeds of the core world")
    parser.add_argument("--fleet", type=int, default=880, help="the number of seeds of the fleet")
    parser.add_argument("--host", type=int, default=0, help="the number of seeds of the host workload alone")
    parser.add_argument("--api", type=int, default=400, help="the number of seeds of the API world")
    parser.add_argument("--backup", type=int, default=0, help="the number of seeds of the backup world alone")
    parser.add_argument("--runs", type=int, default=300, help="the most seeds for a mutant that changes traces")
    parser.add_argument("--under", nargs="+", default=[""], metavar="PATH", help="draws only from these folders")
    parser.add_argument("--only", nargs="+", metavar="ID", help="tries only these mutants of the sample")
    arguments = parser.parse_args()
    if not 1 <= arguments.count <= 4000:
        parser.error("--count must be from 1 to 4000")

    sites = [site for site in all_sites(ROOT) if site.path.startswith(tuple(arguments.under))]
    print(f"building with {arguments.count} of {len(sites)} possible mutants", flush=True)
    simulator, built = build(ROOT, ROOT / "target/mutants", draw(sites, arguments.sample, arguments.count + SPARES))
    sample = list(built.items())[: arguments.count]
    mutants = {number: site for number, site in sample if not arguments.only or site.id in arguments.only}
    print("running each seed without mutants", flush=True)
    worlds = ["api", "backup", "core", "fleet", "host"]
    trial = Trial(simulator, interleaved({world: getattr(arguments, world) for world in worlds}))
    for world, seed in trial.failing:
        print(f"{world} seed {seed} fails without mutants, and is left out")
    trial.try_all(list(mutants), arguments.runs)
    report(trial, mutants)


if __name__ == "__main__":
    main()
