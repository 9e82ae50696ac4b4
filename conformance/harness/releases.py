"""Where the binaries are, and released versions of Quorra, built from git history."""

import os
import shutil
import subprocess
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"))


def build(commit: str) -> Path:
    """The directory with the binaries of a commit. They are built once, without optimization."""
    home = TARGET / "releases" / commit
    if not (home / "quorra").exists():
        source = home / "source"
        source.mkdir(parents=True, exist_ok=True)
        archive = subprocess.run(["git", "archive", commit], cwd=ROOT, check=True, stdout=subprocess.PIPE)
        subprocess.run(["tar", "-xm"], cwd=source, input=archive.stdout, check=True)
        # The releases share most libraries.
        built = home.parent.resolve() / "target"
        settings = {"CARGO_TARGET_DIR": str(built), "CARGO_INCREMENTAL": "0", "CARGO_PROFILE_DEV_OPT_LEVEL": "0",
                    "CARGO_PROFILE_DEV_DEBUG": "false"}
        subprocess.run(["cargo", "build", "--locked", "--bins"], cwd=source, env=os.environ | settings, check=True)
        for name in "quorractl", "quorra":
            Path(shutil.copy(built / "debug" / name, home / "partial")).rename(home / name)
    return home
