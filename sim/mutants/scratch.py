"""Builds the simulator from a scratch copy of the source that holds all mutants behind a switch."""

import json
import os
import subprocess
import sys
from pathlib import Path

from sites import NUMBER, SWITCH, Site

# Runs are short, so the time to build counts as much as the speed. The environment overrides these.
PROFILE = {"CARGO_PROFILE_SIM_LTO": "off", "CARGO_PROFILE_SIM_DEBUG": "false", "CARGO_PROFILE_SIM_OPT_LEVEL": "2"}


def mutated(path: str, source: bytes, mutants: dict[int, Site]) -> bytes:
    switch = "crate::mutant" if path.startswith("core/") else "quorra_core::mutant"
    own = [(number, site) for number, site in mutants.items() if site.path == path]
    for number, site in sorted(own, key=lambda it: -it[1].span.start):
        replacement = site.replacement.replace(SWITCH, switch).replace(NUMBER, str(number))
        source = source[: site.span.start] + replacement.encode() + source[site.span.stop :]
    return source + (b"pub mod mutant;\n" if path == "core/src/lib.rs" else b"")


def copy(root: Path, scratch: Path, mutants: dict[int, Site]) -> None:
    """Leaves unchanged files alone, so that cargo does not build them again."""
    listing = ["git", "ls-files", "--cached", "--others", "--exclude-standard"]
    paths = subprocess.run(listing, cwd=root, check=True, text=True, stdout=subprocess.PIPE).stdout.splitlines()
    files = {path: mutated(path, (root / path).read_bytes(), mutants) for path in paths if (root / path).is_file()}
    files["core/src/mutant.rs"] = files["sim/mutants/switch.rs"]
    for path, content in files.items():
        file = scratch / path
        if not file.exists() or file.read_bytes() != content:
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_bytes(content)


def blamed(output: str, mutants: dict[int, Site]) -> set[int]:
    """The mutants that compiler errors point to: those on the error's line, or else those in its function."""
    numbers: set[int] = set()
    for message in (json.loads(line).get("message") for line in output.splitlines()):
        if not message or message["level"] != "error" or not message["spans"]:
            continue
        span = next(span for span in message["spans"] if span["is_primary"])
        line = span["line_start"]
        near = {n for n, it in mutants.items() if it.path == span["file_name"] and line in it.function_lines}
        if not near:
            sys.exit(f"an error that no mutant explains:\n{message['rendered']}")
        numbers |= {number for number in near if mutants[number].line == line} or near
    return numbers


def build(root: Path, home: Path, sites: list[Site]) -> tuple[Path, dict[int, Site]]:
    """The simulator, and its mutants by number. Those that do not compile are left out, and remembered."""
    scratch, memo = home / "source", home / "rejected"
    rejected = set(memo.read_text().split()) if memo.exists() else set()
    while True:
        mutants = {number: site for number, site in enumerate(sites) if site.id not in rejected}
        copy(root, scratch, mutants)
        command = "cargo build --profile sim --package quorra-sim --features plants --quiet --message-format json"
        environment = PROFILE | dict(os.environ) | {"CARGO_TARGET_DIR": str(home / "build")}
        result = subprocess.run(command.split(), cwd=scratch, env=environment, text=True, capture_output=True)
        if result.returncode == 0:
            return home / "build/sim/quorra-sim", mutants
        numbers = blamed(result.stdout, mutants)
        if not numbers:
            sys.exit(result.stderr)
        rejected |= {mutants[number].id for number in numbers}
        memo.write_text("\n".join(sorted(rejected)))
        print(f"{len(numbers)} mutants do not compile; building again without them", flush=True)
