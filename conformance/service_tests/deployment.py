"""Three members with TLS and authentication, and the processes that use them as a limited user."""

import http.client
import json
import os
import re
import shutil
import signal
import ssl
import subprocess
import sys
from contextlib import ExitStack, suppress
from pathlib import Path

import pki
from harness import Node, free_ports, set_initial_cluster, wait_for

from . import tools

USER, PASSWORD = "app", "secret"
CATALOG = "/skydns/internal/svc/"
TTL_SECONDS = 4
Process = subprocess.Popen[bytes]


class TlsNode(Node):
    def __init__(self, home: Path, name: str) -> None:
        super().__init__(home, name)
        self.url, self.token = self.url.replace("http:", "https:"), ""
        self.context = ssl.create_default_context(cafile=home / "ca.crt")
        self.context.verify_flags &= ~ssl.VERIFY_X509_STRICT

    def open(self, method: str, path: str, body: str = "") -> http.client.HTTPResponse:
        connection = http.client.HTTPSConnection("127.0.0.1", self.port, timeout=10, context=self.context)
        connection.request(method, path, body, {"Connection": "close", "Authorization": self.token})
        return connection.getresponse()


def kill_group(process: Process) -> None:
    if process.returncode is None:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


class Site:
    def __init__(self, home: Path, stack: ExitStack, programs: Path, etcd: Path | None) -> None:
        self.home, self.stack, self.quorractl, self.ca = home, stack, programs / "quorractl", home / "ca.crt"
        self.server, self.is_etcd = etcd or programs / "quorra", etcd is not None
        authority = pki.Certificate([pki.basic_constraints()], subject=pki.distinguished_name("CA"), key_instance=1)
        server = pki.Certificate([pki.names("IP:127.0.0.1")], issuer=authority)
        for name, content in ("ca.crt", authority.pem), ("server.crt", server.pem), ("server.key", server.key):
            (home / name).write_bytes(content)
        self.nodes = [TlsNode(home, name) for name in "abc"]
        set_initial_cluster(self.nodes)
        self.urls = [node.url for node in self.nodes]
        (self.web_port,) = free_ports(1)
        self.addresses = [f"127.0.0.{number}:{self.web_port}" for number in (1, 2, 3)]
        self.variables = {it: value for it, value in os.environ.items() if not re.match("ETCD|.*_PROXY", it.upper())}
        self.variables |= {"ETCDCTL_ENDPOINTS": ",".join(self.urls), "ETCDCTL_CACERT": str(self.ca),
                           "ETCDCTL_USER": f"{USER}:{PASSWORD}", "SSL_CERT_FILE": str(self.ca)}
        stack.callback(self.stop_members)

    def start(self) -> None:
        self.start_members()
        self.as_root("role", "add", USER)
        for prefix in "/app/", CATALOG, "traefik":
            self.as_root("role", "grant-permission", USER, "readwrite", prefix, "--prefix")
        for user in USER, "root":
            self.as_root("user", "add", f"{user}:{PASSWORD}")
            self.as_root("user", "grant-role", user, user)
        self.as_root("auth", "enable")
        self.run("get", "/other", code=1)

    def start_members(self, *flags: str) -> None:
        tls = [f"--cert-file={self.home}/server.crt", f"--key-file={self.home}/server.key"]
        for node in self.nodes:
            node.start(self.server, *tls, "--bcrypt-cost=4", *flags)
        for node in self.nodes:
            node.wait_until_healthy()

    def stop_members(self) -> None:
        for node in self.nodes:
            node.stop(kill=True)

    def leader(self) -> Node:
        return wait_for("a leader", lambda: next((it for it in self.nodes if it.metric("etcd_server_is_leader") == "1"),
                                                 None))

    def restore(self, snapshot: str) -> None:
        """Replaces the data of the stopped members, and starts them."""
        program = tools.etcdutl() if self.is_etcd else self.quorractl
        for node in self.nodes:
            shutil.rmtree(node.data)
            assert self.spawn("restore", program, "snapshot", "restore", snapshot, *node.identity()).wait() == 0
        self.start_members()

    def run(self, *arguments: str, code: int = 0) -> str:
        """Runs quorractl. Raises ValueError unless it exits with `code`."""
        done = subprocess.run([self.quorractl, "--command-timeout=30s", *arguments], cwd=self.home, env=self.variables,
                              capture_output=True, text=True, timeout=120)
        if done.returncode != code:
            raise ValueError(f"{arguments} exited with {done.returncode}: {done.stderr}")
        return done.stdout

    def as_root(self, *arguments: str) -> str:
        return self.run(f"--user=root:{PASSWORD}", *arguments)

    def apply(self, directory: str, prefix: str) -> int:
        """Returns the revision."""
        return int(json.loads(self.run("config", "apply", directory, prefix, "--prune", "-w", "json"))["revision"])

    def spawn(self, name: str, *command: str | Path) -> Process:
        """Starts a process that logs to NAME.log, and is killed at the end."""
        with (self.home / f"{name}.log").open("a") as log:
            process = subprocess.Popen(command, cwd=self.home, env=self.variables, stdin=subprocess.DEVNULL, stdout=log,
                                       stderr=log, start_new_session=True)
        self.stack.callback(kill_group, process)
        return process

    def web(self, address: str) -> list[str | Path]:
        """The command of an instance."""
        return [sys.executable, Path(__file__).with_name("web.py"), address]

    def register(self, address: str, *flags: str, with_child: bool = True) -> Process:
        """Registers an instance of the service `web`."""
        return self.spawn(
            f"web-{address}", self.quorractl, "catalog", "register", "web", address, f"--ttl={TTL_SECONDS}s",
            "--meta=zone=a", f"--check-http=http://{address}/health", *flags,
            "--also=traefik/http/services/{name}/loadbalancer/servers/{lease}/url=http://{address}",
            *(["--", *self.web(address)] if with_child else []))

    def render(self, to: str, *flags: str) -> Process:
        """Starts `config render --watch`, and waits for its first output."""
        process = self.spawn(f"render-{to}", self.quorractl, "config", "render", "--watch", f"--to={to}", *flags)
        wait_for(to, (self.home / to).exists)
        return process

    def read(self, name: str) -> str:
        return (self.home / name).read_text()

    def write(self, name: str, text: str) -> None:
        (self.home / name).parent.mkdir(parents=True, exist_ok=True)
        (self.home / name).write_text(text)

    def print_logs(self) -> None:
        for log in sorted(self.home.glob("*.log")):
            print(f"--- {log.name}", *(line[:300] for line in log.read_text().splitlines()[-8:]), sep="\n", flush=True)
