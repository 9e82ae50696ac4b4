"""A member of any version of Quorra or etcd, as a process on loopback."""

import base64
import http.client
import json
import signal
import subprocess
from pathlib import Path
from typing import Any

from .ports import free_ports
from .waiting import wait_for

Json = dict[str, Any]


def encode(text: str) -> str:
    """Text as the JSON gateway takes it."""
    return base64.b64encode(text.encode()).decode()


def decode(text: str) -> str:
    return base64.b64decode(text).decode()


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
            self.process.send_signal(signal.SIGKILL if kill else signal.SIGTERM)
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


class SingleMember:
    """A cluster of one member, and one connection to it that returns errors like any other response."""

    def __init__(self, program: Path, directory: Path) -> None:
        self.program, self.node = program, Node(directory.parent, "m")
        self.node.data, self.node.log = directory, directory.with_name(f"{directory.name}.log")
        self.connection = http.client.HTTPConnection("127.0.0.1", self.node.port, timeout=30)
        self.headers: dict[str, str] = {}

    def start(self, *flags: str) -> None:
        self.node.start(self.program, *flags)
        self.node.wait_until_healthy()

    def ask(self, method: str, path: str, body: str | None = None, media: str = "application/json") -> tuple[int, str]:
        """The status and the body of the response."""
        self.connection.request(method, path, body, {"Content-Type": media, **self.headers})
        response = self.connection.getresponse()
        return response.status, response.read().decode()

    def stop(self) -> None:
        self.connection.close()
        self.node.stop()
