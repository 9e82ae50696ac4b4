"""An etcd or Quorra process that can be restarted on other directories, and a JSON client for both of its APIs."""

import base64
import http.client
import json
import os
import pathlib
import signal
import subprocess
import time
import urllib.parse
from typing import Any

from harness import free_ports

Json = dict[str, Any]

ROOT_PASSWORD = "secret"
PATIENCE_SECONDS = 60
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith("ETCD")}


class Failure(Exception):
    """A check failed, or a program did not do what the test needs."""


class Exited(Failure):
    """A server exited instead of serving. The message is the end of its log."""


def encode(data: str | bytes) -> str:
    return base64.b64encode(data.encode() if isinstance(data, str) else data).decode()


def run(*command: object) -> None:
    arguments = [str(each) for each in command]
    done = subprocess.run(arguments, env=ENVIRONMENT, capture_output=True, text=True, check=False)
    if done.returncode:
        raise Failure(f"{' '.join(arguments)}: {done.stderr[-1000:]}")


class Server:
    """A member's name and ports. One process at a time runs on them."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.port, peer_port = free_ports(2)
        self.url, self.peer_url = f"http://127.0.0.1:{self.port}", f"http://127.0.0.1:{peer_port}"
        self.process: subprocess.Popen[bytes] | None = None
        self.log = pathlib.Path()

    def identity(self, directory: pathlib.Path, *others: Server) -> list[str]:
        """The flags that a server and `snapshot restore` have in common."""
        cluster = ",".join(f"{each.name}={each.peer_url}" for each in (self, *others))
        return [
            f"--data-dir={directory}",
            f"--name={self.name}",
            f"--initial-cluster={cluster}",
            f"--initial-advertise-peer-urls={self.peer_url}",
        ]

    def launch(self, program: pathlib.Path, directory: pathlib.Path, *flags: str) -> None:
        """Starts the process without waiting for it. Later flags override earlier ones."""
        self.log = directory.with_suffix(".log")
        with self.log.open("a") as log:
            self.process = subprocess.Popen(
                [
                    program,
                    *self.identity(directory),
                    f"--listen-client-urls={self.url}",
                    f"--advertise-client-urls={self.url}",
                    f"--listen-peer-urls={self.peer_url}",
                    "--heartbeat-interval=20",
                    "--election-timeout=200",
                    "--bcrypt-cost=4",
                    *flags,
                ],
                env=ENVIRONMENT,
                stdout=log,
                stderr=log,
            )

    def start(self, program: pathlib.Path, directory: pathlib.Path, *flags: str) -> None:
        self.launch(program, directory, *flags)
        self.wait_until_serving()

    def wait_until_serving(self) -> None:
        """Unlike /health, this also works while an alarm is active."""
        end = time.monotonic() + PATIENCE_SECONDS
        while self.process and self.process.poll() is None:
            if time.monotonic() > end:
                raise Failure(f"no response from the server, see {self.log}")
            try:
                response = self.v3("maintenance/alarm", action="GET")
                decided = self.request("GET", "/version")[1]["etcdcluster"] not in ("not_decided", "3.0.0")
                if decided and ("code" not in response or "user name" in response.get("message", "")):
                    return
            except (OSError, http.client.HTTPException):
                pass
            time.sleep(0.02)
        raise Exited(self.log.read_text()[-1500:])

    def stop(self, how: signal.Signals = signal.SIGTERM) -> None:
        if self.process:
            self.process.send_signal(how)
            self.process.wait()
            self.process = None

    def send(
        self, method: str, path: str, body: str = "", headers: dict[str, str] | None = None
    ) -> http.client.HTTPConnection:
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=PATIENCE_SECONDS)
        connection.request(method, path, body, headers or {})
        return connection

    def request(
        self, method: str, path: str, body: str = "", headers: dict[str, str] | None = None
    ) -> tuple[int, Json, int]:
        """The status, the body and the v2 index of the response."""
        connection = self.send(method, path, body, headers)
        try:
            response = connection.getresponse()
            text = response.read()
            parsed = json.loads(text) if text.startswith(b"{") else {}
            return response.status, parsed, int(response.getheader("X-Etcd-Index", "0"))
        finally:
            connection.close()

    def v3(self, path: str, token: str = "", /, **request: object) -> Json:
        headers = {"Authorization": token} if token else {}
        return self.request("POST", "/v3/" + path, json.dumps(request), headers)[1]

    def log_in(self, name: str = "root", password: str = ROOT_PASSWORD) -> str:
        """A v3 token. Empty if the login fails, or if authentication is disabled."""
        return str(self.v3("auth/authenticate", name=name, password=password).get("token", ""))

    def v2_keys(self, method: str, path: str, /, **form: object) -> tuple[int, Json, int]:
        """Sends the request as root."""
        return self.request(method, f"/v2/keys{path}?{urllib.parse.urlencode(form)}", "", basic_auth())

    def v2(self, method: str, path: str, body: Json | None = None) -> tuple[int, Json]:
        """Sends a request about users, roles or members as root."""
        headers = {**basic_auth(), "Content-Type": "application/json"}
        return self.request(method, "/v2/" + path, json.dumps(body) if body else "", headers)[:2]


def basic_auth(name: str = "root", password: str = ROOT_PASSWORD) -> dict[str, str]:
    return {"Authorization": "Basic " + encode(f"{name}:{password}")}
