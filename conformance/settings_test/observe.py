"""Starts one server for one case, and records its settings and its responses."""

import base64
import contextlib
import http.client
import json
import re
import socket
import ssl
import subprocess
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from .cases import Case

Fields = dict[str, object]

START_SECONDS = 20
REQUEST_SECONDS = 10
# Where a case may serve HTTP, and the other ports that cases name.
HTTP_PORTS = [12379, 2379]
NAMED_PORTS = [*HTTP_PORTS, 2380, 2381, 2390]
LOGGED_VALUES = [
    *["name", "data-dir", "force-new-cluster", "snapshot-count", "pre-vote", "max-learners"],
    *["initial-cluster-state", "initial-cluster-token", "quota-backend-bytes"],
    *["max-request-bytes", "max-concurrent-streams"],
]
LOGGED_LISTS = [
    *["initial-advertise-peer-urls", "listen-peer-urls", "advertise-client-urls", "listen-client-urls"],
    *["listen-metrics-urls", "cors", "host-whitelist"],
]
SECONDS = {"h": 3600, "m": 60, "s": 1, "ms": 1e-3, "µs": 1e-6, "ns": 1e-9}


@dataclass(frozen=True)
class Outcome:
    """What was observed of one server. `fields["state"]` is "serves", or "fails" if it exits or never serves."""

    fields: Fields
    log: str

    @property
    def serves(self) -> bool:
        return self.fields["state"] == "serves"

    def complaint(self) -> str:
        """The lines of the log that most likely say why the server does not serve."""
        lines = [line for line in self.log.splitlines() if re.search(r"error|fatal|panic|invalid|flag", line)]
        lines = [line for line in lines if '"level":"info"' not in line]
        return " | ".join(re.sub(r'^.*"msg":', "", line)[:300] for line in lines[:2])


@dataclass(frozen=True)
class Client:
    port: int
    tls: bool

    def request(self, path: str, body: object = None, **headers: str) -> tuple[http.client.HTTPResponse, bytes]:
        connection = http.client.HTTPConnection("127.0.0.1", self.port, REQUEST_SECONDS)
        if self.tls:
            connection = http.client.HTTPSConnection("127.0.0.1", self.port, timeout=REQUEST_SECONDS, context=context())
        with contextlib.closing(connection):
            data = None if body is None else json.dumps(body)
            connection.request("GET" if body is None else "POST", path, data, headers)
            response = connection.getresponse()
            return response, response.read()

    def succeeds(self, path: str, body: object = None, **headers: str) -> bool:
        try:
            return self.request(path, body, **headers)[0].status == 200
        except (OSError, http.client.HTTPException):
            return False


def context() -> ssl.SSLContext:
    """Accepts the self-signed certificate of the server under test."""
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
    return tls


def observe(server: Path, case: Case) -> Outcome:
    with tempfile.TemporaryDirectory(prefix="quorra-settings-") as name:
        directory, arguments = Path(name), case.arguments
        if case.config is not None:
            (directory / "config.yml").write_bytes(case.config)
            arguments = ["--config-file=config.yml", *arguments]
        with open(directory / "stdout.log", "w") as stdout, open(directory / "stderr.log", "w") as stderr:
            process = subprocess.Popen(
                [server, *arguments], cwd=directory, env=case.variables, stdout=stdout, stderr=stderr
            )
        try:
            client = wait_until_serving(process)
            fields: Fields = {"state": "serves" if client else "fails"}
            fields |= responses(client) if client else {}
        finally:
            process.kill()
            process.wait()
        logs = {path.name: path.read_text(errors="replace") for path in sorted(directory.glob("*.log"))}
        return Outcome(fields | (logged_settings(logs) if client else {}), "".join(logs.values()))


def wait_until_serving(process: subprocess.Popen[bytes]) -> Client | None:
    deadline = time.monotonic() + START_SECONDS
    while process.poll() is None and time.monotonic() < deadline:
        ports = {port for _, port in listeners()}
        for client in [Client(port, tls) for port in HTTP_PORTS if port in ports for tls in (False, True)]:
            with contextlib.suppress(OSError, http.client.HTTPException):
                # 421 is the response of a server whose host whitelist excludes this client.
                if client.request("/health")[0].status in (200, 421):
                    return client
        time.sleep(0.02)
    return None


def listeners() -> list[tuple[str, int]]:
    """The listening TCP sockets of this namespace, with their addresses in the kernel's notation."""
    rows = [line.split() for table in ("tcp", "tcp6") for line in Path("/proc/net", table).read_text().splitlines()]
    addresses = [row[1].split(":") for row in rows if row[3] == "0A"]
    return sorted((host, int(port, 16)) for host, port in addresses)


def responses(client: Client) -> Fields:
    def put(key: bytes, size: int) -> dict[str, str]:
        return {"key": base64.b64encode(key).decode(), "value": base64.b64encode(b"v" * size).decode()}

    fields: Fields = {"allows 127.0.0.1": client.succeeds("/version")}
    if not fields["allows 127.0.0.1"]:
        return fields
    fields["allows a.example"] = client.succeeds("/version", Host="a.example")
    response, _ = client.request("/version", Origin="http://a.example:80")
    fields["allowed origin"] = response.getheader("Access-Control-Allow-Origin")
    fields["v2 API"] = client.succeeds("/v2/keys/")
    fields["gateway"] = client.succeeds("/v3/kv/put", put(b"k", 1))
    if fields["gateway"]:
        fields["put of 2 KB"] = client.succeeds("/v3/kv/put", put(b"k", 2000))
        for count in (1, 3, 129):
            puts = [{"request_put": put(b"%d" % key, 1)} for key in range(count)]
            fields[f"transaction of {count}"] = client.succeeds("/v3/kv/txn", {"success": puts})
        listed = json.loads(client.request("/v3/cluster/member/list", {})[1])
        fields["cluster ID"] = listed.get("header", {}).get("cluster_id")
        for name in ("ID", "name", "peerURLs", "clientURLs"):
            fields[f"member {name}"] = [member.get(name) for member in listed.get("members", [])]
    metrics = client.request("/metrics")[1].decode()
    if gate := re.search(r'^etcd_server_feature_enabled\{name="LeaseCheckpoint",.* (\d)$', metrics, re.MULTILINE):
        fields["lease checkpoints"] = gate[1]
    fields["listeners"] = sorted((host, port if port in NAMED_PORTS else 0) for host, port in listeners())
    fields["port can be shared"] = can_share(client.port)
    if client.tls:
        fields["TLS 1.3"] = handshake(client.port, ssl.TLSVersion.TLSv1_3, "DEFAULT")
        for suite in ("AES128-GCM-SHA256", "AES256-GCM-SHA384", "AES128-SHA"):
            fields[f"TLS 1.2 {suite}"] = handshake(client.port, ssl.TLSVersion.TLSv1_2, f"ECDHE-ECDSA-{suite}")
    return fields


def can_share(port: int) -> bool:
    with socket.socket() as probe, contextlib.suppress(OSError):
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        probe.bind(("127.0.0.1", port))
        return True
    return False


def handshake(port: int, version: ssl.TLSVersion, suites: str) -> bool:
    tls = context()
    tls.minimum_version = tls.maximum_version = version
    tls.set_ciphers(suites)
    with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port), REQUEST_SECONDS) as connection:
        tls.wrap_socket(connection).close()
        return True
    return False


def seconds(duration: str) -> float:
    """A duration in Go's notation."""
    parts = re.findall(r"([\d.]+)([a-zµ]+)", duration)
    return (-1 if duration.startswith("-") else 1) * sum(float(number) * SECONDS[unit] for number, unit in parts)


def logged_settings(logs: dict[str, str]) -> Fields:
    """The fields of the line in which a server logs its settings, and where that line went."""
    pattern = r'^.*["\t](?:starting an etcd server|configuration)["\t].*$'
    lines = {name: found[0] for name, text in logs.items() if (found := re.search(pattern, text, re.MULTILINE))}
    fields: Fields = {"log outputs": sorted(lines)}
    if not lines:
        return fields
    line = next(iter(lines.values()))
    logged: dict[str, Any] = json.loads(line[line.index("{") :])
    fields["log is JSON"] = line.startswith("{")
    fields |= {name: logged[name] for name in LOGGED_VALUES if name in logged}
    for name in LOGGED_LISTS:
        entries = logged[name].split(",") if isinstance(logged[name], str) else logged[name]
        fields[name] = sorted({entry for entry in entries if entry})
    for name in ("heartbeat-interval", "election-timeout"):
        fields[name] = round(seconds(logged[name]), 6)
    mode, retention = logged["auto-compaction-mode"], logged.get("auto-compaction-interval")
    if retention is not None:
        # etcd logs a number of revisions as that many nanoseconds.
        kept = round(seconds(retention) * (1e9 if mode == "revision" else 1))
    else:
        retention = logged["auto-compaction-retention"]
        kept = int(retention) if mode == "revision" else round(seconds(retention))
    fields["auto-compaction"] = (mode, kept) if kept else None
    return fields
