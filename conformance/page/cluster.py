"""Members for the page to look at, and what they hold."""

import base64
import concurrent.futures
import json
import pathlib
import signal
import subprocess
import sys
import tempfile
import time
import urllib.parse
import urllib.request

ROOT = pathlib.Path(__file__).resolve().parents[2]
sys.path.append(str(ROOT / "conformance"))
from harness import free_ports

PATIENCE = 60
PUTS_OF_A_TXN = 1_000

# So that a time limit leaves no member behind.
signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))


def encoded(text):
    return base64.b64encode(text.encode("utf-8", "surrogateescape")).decode()


def until(what, condition):
    """What the condition gives once it is true. A refusal or a missing answer is a no."""
    deadline, reason = time.monotonic() + PATIENCE, None
    while time.monotonic() < deadline:
        try:
            if result := condition():
                return result
        except OSError as error:
            reason = error
        time.sleep(0.05)
    raise AssertionError(f"waited in vain for {what} ({reason})")


class Cluster:
    """Members in a directory of their own, as long as a `with` lasts. The first one is asked, unless another is named."""

    def __init__(self, programs, *flags, names=("infra1", "infra2", "infra3"), also_at=()):
        self.programs, self.flags, self.names, self.also_at = programs, flags, names, also_at
        self.urls, self.peers, self.processes, self.token = {}, {}, {}, None
        self._directory = tempfile.TemporaryDirectory()

    def __enter__(self):
        try:
            for name in self.names:
                self._place(name)
            for name in self.names:
                self._start(name)
            for name in self.names:
                until("the members", lambda: self.overview(name)["verdict"].startswith(f"Healthy: {len(self.names)}"))
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        for name in self.processes:
            self.kill(name)
        self._directory.cleanup()

    def _place(self, name):
        self.urls[name], self.peers[name] = (f"http://127.0.0.1:{port}" for port in free_ports(2))

    def _start(self, name, *more):
        flags = {
            "name": name,
            "data-dir": f"{self._directory.name}/{len(self.processes)}",
            "listen-client-urls": ",".join([self.urls[name], *self.also_at]),
            "advertise-client-urls": self.urls[name],
            "listen-peer-urls": self.peers[name],
            "initial-advertise-peer-urls": self.peers[name],
            "initial-cluster": ",".join(map("=".join, self.peers.items())),
            "max-txn-ops": PUTS_OF_A_TXN,
            "bcrypt-cost": 4,
            "log-level": "error",
        }
        command = [self.programs / "quorra", *(f"--{flag}={value}" for flag, value in flags.items())]
        self.processes[name] = subprocess.Popen([*command, *self.flags, *more])

    def add_learner(self, name):
        self._place(name)
        self.ask("cluster/member/add", {"peerURLs": [self.peers[name]], "isLearner": True})
        self._start(name, "--initial-cluster-state=existing")

    def kill(self, name):
        self.processes[name].kill()
        self.processes[name].wait()

    def url(self, name=None):
        return self.urls[name or self.names[0]]

    def ask(self, path, body, name=None):
        headers = {"Authorization": self.token} if self.token else {}
        request = urllib.request.Request(f"{self.url(name)}/v3/{path}", json.dumps(body).encode(), headers)
        with urllib.request.urlopen(request, timeout=PATIENCE) as answer:
            return json.load(answer)

    def overview(self, name=None):
        return self.ask("quorra/overview", {}, name)

    def leader(self):
        return until("a leader", lambda: self.overview().get("leader"))

    def revision(self):
        return int(self.ask("kv/range", {"key": encoded("/")})["header"]["revision"])

    def put(self, key, value, **more):
        self.ask("kv/put", {"key": encoded(key), "value": encoded(value), **more})

    def get(self, key):
        """Its value; None if there is no such key."""
        for found in self.ask("kv/range", {"key": encoded(key)}).get("kvs", []):
            return base64.b64decode(found.get("value", "")).decode()

    def set_v2(self, key, value):
        url, form = f"{self.url()}/v2/keys{urllib.parse.quote(key)}", urllib.parse.urlencode({"value": value})
        urllib.request.urlopen(urllib.request.Request(url, form.encode(), method="PUT"), timeout=PATIENCE).close()

    def guard(self, folders):
        """Switches users on: root, and others who may each read and write a folder. Every password is `secret`."""
        for name, folder in {"root": "/", **folders}.items():
            self.ask("auth/role/add", {"name": name})
            keys = {"permType": "READWRITE", "key": encoded(folder), "range_end": encoded(folder[:-1] + "0")}
            self.ask("auth/role/grant", {"name": name, "perm": keys})
            self.ask("auth/user/add", {"name": name, "password": "secret"})
            self.ask("auth/user/grant", {"user": name, "role": name})
        self.ask("auth/enable", {})
        self.log_in("root")

    def log_in(self, name):
        self.token = self.ask("auth/authenticate", {"name": name, "password": "secret"})["token"]

    def fill(self, many):
        """Three folders: a shop's `/app/` and `/services/`, partly in v2 too, and so many keys directly in `/many/`."""
        for timeout in (800, 1200, 1500):
            self.put("/app/config", json.dumps({"currency": "EUR", "payment": {"timeout_ms": timeout}}))
        for key, v3, v2 in [
            ("/app/database", "db-2.internal:5432", "db-1.internal:5432"),
            ("/app/flags/invoice", "on", "on"),
            ("/app/mail", None, "smtp.internal:25"),
            ("/app/motd", "Deploys are paused.", "Deploys are paused."),
            ("/app/release", "2.14.0", None),
            ("/services/web/1", "10.0.0.7:8080", None),
        ]:
            if v3:
                self.put(key, v3)
            if v2:
                self.set_v2(key, v2)
        self.put("/app/locks/reindex", "", lease=self.ask("lease/grant", {"TTL": 3600})["ID"])

        def write(first):
            keys = (encoded(f"/many/key-{n:07}") for n in range(first, min(first + PUTS_OF_A_TXN, many)))
            self.ask("kv/txn", {"success": [{"request_put": {"key": key, "value": "dg=="}} for key in keys]})

        with concurrent.futures.ThreadPoolExecutor(2) as writers:
            list(writers.map(write, range(0, many, PUTS_OF_A_TXN)))
