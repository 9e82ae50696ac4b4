"""Checks that a document's links lead somewhere, and that the messages it quotes are the product's."""

import re
from pathlib import Path

from . import ROOT
from .transcript import anchors

TROUBLESHOOTING = ROOT / "docs/troubleshooting.md"


def _links(document: Path) -> list[str]:
    prose = re.sub(r"```.*?```|`[^`\n]*`", "", document.read_text(), flags=re.S)
    failures = []
    for link in re.findall(r"\]\((?!\w+:)([^)\s]+)\)", prose):
        name, _, anchor = link.partition("#")
        target = document.parent / name if name else document
        if not target.exists() or (anchor and anchor not in anchors(target)):
            failures.append(f"FAILED: the link {link} leads nowhere")
    return failures


def _messages(document: Path) -> list[str]:
    """A message is code that fills the first cell of a table row. `...` stands for a part that varies."""
    files = (path for crate in ("core", "net", "server") for path in (ROOT / crate / "src").rglob("*.rs"))
    source = re.sub(r"\\\n\s*", "", "".join(path.read_text() for path in files)).replace('\\"', '"')
    quoted = re.findall(r"^`([^`]+)` \|", document.read_text(), re.M)
    parts = (part.strip() for message in quoted for part in message.split("..."))
    return [f"FAILED: no message contains {part!r}" for part in parts if part not in source]


def broken(document: Path) -> list[str]:
    return _links(document) + (_messages(document) if document == TROUBLESHOOTING else [])
