"""Released versions of Quorra, built from git history, and members that run any version."""
import base64
import http.client
import json
import os
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

from ports import free_ports

ROOT = Path(__file__).resolve().parent.parent
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"))
# What a request to a member that is stopping or starting can end with.
FAILURES = (OSError, ValueError, http.client.HTTPException)

T = TypeVar("T")
Json = dict[str, Any]


def build(commit: str) -> Path:
    """The directory with the binaries of a commit. They are built once, without optimization."""
    home = TARGET / "releases" / commit
    if not (home / "quorra").exists():
        source = home / "source"
        source.mkdir(parents=True, exist_ok=True)
        archive = subprocess.run(["git", "archive", commit], cwd=ROOT, check=True, stdout=subprocess.PIPE)
        subprocess.run(["tar", "-xm"], cwd=source, input=archive.stdout, check=True)
        settings = {"CARGO_TARGET_DIR": str(source / "target"), "CARGO_PROFILE_DEV_OPT_LEVEL": "0",
                    "CARGO_PROFILE_DEV_DEBUG": "false"}
        subprocess.run(["cargo", "build", "--locked", "--bins"], cwd=source, env=os.environ | settings, check=True)
        for name in "quorractl", "quorra":
            (source / "target/debug" / name).rename(home / name)
    return home


def encode(text: str) -> str:
    """Text as the JSON gateway takes it."""
    return base64.b64encode(text.encode()).decode()


def decode(text: str) -> str:
    return base64.b64decode(text).decode()


def wait_for(what: str, condition: Callable[[], T | None], seconds: float = 60) -> T:
    """The first true result of a condition. A failed request counts as false."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        try:
            if result := condition():
                return result
        except FAILURES:
            pass
        time.sleep(0.05)
    raise AssertionError(f"waited {seconds} s in vain for {what}")


class Node:
    """A data directory and two ports, on which any version of Quorra or etcd can run."""

    def __init__(self, directory: Path, name: str) -> None:
        self.name, self.data, self.log = name, directory / name, directory / f"{name}.log"
        self.port, peer_port = free_ports(2)
        self.url, self.peer_url = f"http://127.0.0.1:{self.port}", f"http://127.0.0.1:{peer_port}"
        self.cluster = f"{name}={self.peer_url}"
        self.process: subprocess.Popen[bytes] | None = None

    def identity(self) -> list[str]:
        """The flags that a server and `snapshot restore` have in common."""
        return ["--name", self.name, "--data-dir", str(self.data), "--initial-cluster", self.cluster,
                "--initial-advertise-peer-urls", self.peer_url]

    def start(self, program: Path, *flags: str) -> None:
        with self.log.open("a") as log:
            self.process = subprocess.Popen(
                [program, *self.identity(), "--listen-client-urls", self.url, "--advertise-client-urls", self.url,
                 "--listen-peer-urls", self.peer_url, *flags], stdout=log, stderr=log)

    def wait_until_healthy(self) -> None:
        wait_for(f"{self.name} to be healthy", lambda: self.json("GET", "/health")["health"] == "true")

    def wait_for_exit(self) -> int:
        assert self.process
        return self.process.wait(60)

    def stop(self, *, kill: bool = False) -> None:
        if self.process and self.process.poll() is None:
            self.process.kill() if kill else self.process.terminate()
            self.process.wait(60)

    def open(self, method: str, path: str, body: str = "") -> http.client.HTTPResponse:
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=10)
        is_form = path.startswith("/v2/keys")
        media = "application/x-www-form-urlencoded" if is_form else "application/json"
        connection.request(method, path, body, {"Content-Type": media, "Connection": "close"})
        return connection.getresponse()

    def json(self, method: str, path: str, body: str = "") -> Json:
        """The response to a request. Raises ValueError unless it is a success."""
        with self.open(method, path, body) as response:
            text = response.read()
        if response.status >= 300:
            raise ValueError(f"{method} {path}: {response.status} {text!r}")
        document: Json = json.loads(text or "{}")
        return document

    def v3(self, method: str, **request: object) -> Json:
        return self.json("POST", f"/v3/{method}", json.dumps(request))

    def metric(self, name: str) -> str | None:
        """The value of a metric without labels."""
        with self.open("GET", "/metrics") as response:
            lines = response.read().decode().splitlines()
        return next((line.split()[1] for line in lines if line.startswith(name + " ")), None)
