"""Builds the manual's client programs. It needs package registries, so it runs outside the namespaces."""

import re
import shlex
import subprocess
import sys
from pathlib import Path

from . import ROOT

DOCUMENT = ROOT / "docs/getting-started.md"
# For each kind of code block: its file, the commands that build it, and the words that run it.
LANGUAGES = {
    "python": (
        "main.py",
        f"[ -e venv/bin/pip ] || {shlex.quote(sys.executable)} -m venv venv; venv/bin/pip install etcd3gw==2.8.0",
        ["venv/bin/python", "main.py"],
    ),
    "go": (
        "main.go",
        "[ -e go.mod ] || go mod init example; go get go.etcd.io/etcd/client/v3@v3.7.5; go mod tidy; go build",
        ["example"],
    ),
    "rust": (
        "src/main.rs",
        r"""printf '[package]\nname = "example"\nedition = "2024"\n[workspace]\n' >Cargo.toml
        cargo add etcd-client@=0.21.1 --features tls; cargo add tokio --features full
        RUSTFLAGS= cargo build --target-dir target""",
        ["target/debug/example"],
    ),
}


def _directory(language: str) -> Path:
    return ROOT / "target/manual-clients" / language


def build(language: str) -> list[str]:
    """Returns the failure, if any."""
    name, script, _ = LANGUAGES[language]
    (source,) = re.findall(rf"^```{language}\n(.*?)^```", DOCUMENT.read_text(), re.M | re.S)
    path = _directory(language) / name
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(source)
    run = subprocess.run(["sh", "-ec", script], cwd=_directory(language), text=True, capture_output=True)
    return [f"FAILED to build the {language} client\n{run.stderr}"] if run.returncode else []


def command(language: str) -> str:
    return shlex.join(str(_directory(language) / word) for word in LANGUAGES[language][2])
