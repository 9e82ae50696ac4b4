"""Reads the commands of a Markdown document, with the output that it shows for them."""

import re
import shutil
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

HEADING_OR_BLOCK = re.compile(
    r"^#+ (?P<heading>[^\n]*)|^(?:<!-- (?P<note>[^\n]*) -->\n)?```(?P<kind>\w*)\n(?P<block>.*?)^```", re.M | re.S
)
PROMPT = re.compile(r"^(\w*)\$ ", re.M)


@dataclass
class Command:
    anchor: str
    """The heading above it."""
    host: str
    """The prompt's host name, which is empty for the workstation."""
    text: str
    comment: str
    expected: list[str]
    is_slow: bool
    skipped: str
    """Why it cannot run here, or empty."""

    def is_shown_by(self, output: str) -> bool:
        printed = iter(line.rstrip() for line in output.splitlines())
        patterns = (".*".join(map(re.escape, re.split(r"\.{2,3}", line))) for line in self.expected)
        return all(any(re.fullmatch(pattern, line) for line in printed) for pattern in patterns)


def anchor_of(heading: str) -> str:
    """The fragment that links to a heading."""
    return re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-")


def anchors(document: Path) -> set[str]:
    matches = HEADING_OR_BLOCK.finditer(document.read_text())
    return {anchor_of(match["heading"]) for match in matches if match["heading"]}


def _reason_to_skip(note: str) -> str:
    word, _, rest = note.partition(" ")
    missing = [tool for tool in rest.split() if word == "needs" and not shutil.which(tool)]
    return f"no {missing[0]}" if missing else rest if word == "skipped:" else ""


def commands(document: Path) -> Iterator[Command]:
    anchor = ""
    for match in HEADING_OR_BLOCK.finditer(document.read_text()):
        if match["heading"]:
            anchor = anchor_of(match["heading"])
        if match["kind"] not in ("console", "sh"):
            continue
        block, is_slow = match["block"].replace("\\\n", ""), match["kind"] == "sh"
        if is_slow:
            steps = [("", line) for line in block.splitlines() if line]
        else:
            parts = PROMPT.split(block)
            steps = list(zip(parts[1::2], parts[2::2], strict=True))
        for host, step in steps:
            first, *lines = step.splitlines()
            text, *comment = re.split(r"  +# ", first, maxsplit=1)
            if "<<EOF" in text:
                end = lines.index("EOF") + 1
                text, lines = "\n".join([text, *lines[:end]]), lines[end:]
            yield Command(anchor, host, text, "".join(comment), lines, is_slow, _reason_to_skip(match["note"] or ""))
