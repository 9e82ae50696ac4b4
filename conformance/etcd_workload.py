"""Random requests and restarts for a real etcd. Many requests fail on purpose: they are in the WAL all the same."""

import dataclasses
import pathlib
import random
import signal
import time
from collections.abc import Callable

from etcd_process import PATIENCE_SECONDS, ROOT_PASSWORD, Failure, Json, Server, encode

KEYS = ["a", "a/1", "a/2", "b", "b/1", "c", "z"]
RANGES = [("a", ""), ("a", "b"), ("a", "c"), ("b", ""), ("b", "c"), ("a/", "a0"), ("c", "\0")]
LEASES = [7, 8, -5]
USERS = ["ann", "bob"]
ROLES = ["reader", "writer"]
PASSWORDS = ["one", "two", ""]
V2_PATHS = ["/a", "/a/b", "/a/b/c", "/d", "/d/_hidden", "/d/e", "/queue", "/%C3%A9"]
# Nothing listens on these ports, which only root could open.
UNUSED_PEER_URLS = ["http://127.0.0.1:1", "http://127.0.0.1:2", "http://127.0.0.1:3"]


@dataclasses.dataclass(frozen=True)
class Etcd:
    """The programs of one release."""

    server: pathlib.Path
    restore_tool: pathlib.Path
    minor: int

    @property
    def has_v2(self) -> bool:
        return self.minor < 6

    @property
    def flags(self) -> list[str]:
        return ["--enable-v2"] if self.has_v2 else []


class Workload:
    """Drives one member. A second one joins in some runs."""

    def __init__(self, etcd: Etcd, server: Server, peer: Server, home: pathlib.Path, chance: random.Random) -> None:
        self.etcd, self.server, self.peer, self.chance = etcd, server, peer, chance
        self.directory, self.peer_directory = home / "original", home / "peer"
        self.revision = self.v2_index = 1
        self.passwords = dict.fromkeys(USERS, "")
        self.has_alarm = False
        weights: dict[Callable[[], None], float] = {
            self.write: 30, self.lease: 8, self.compact: 3, self.alarm: 2, self.change_auth: 20,
            self.switch_auth: 3, self.change_members: 8, self.restart: 1, self.wait_for_expiry: 0.2}
        if etcd.has_v2:
            weights |= {self.write_v2: 25, self.change_v2_auth: 8}
        # Each run stresses other kinds of requests, so that any of them can be the last in the WAL.
        self.weights = {step: weight * chance.choice([0, 1, 1, 3]) for step, weight in weights.items()}
        self.weights[self.write] += 2

    def flags(self) -> list[str]:
        # A long batch interval widens the window in which a write is only in the WAL.
        return [*self.etcd.flags, "--strict-reconfig-check=false",
                f"--snapshot-count={self.chance.choice([5, 20, 100_000])}",
                f"--backend-batch-interval={self.chance.choice(['100ms', '1h', '1h'])}"]

    def start(self) -> None:
        self.server.start(self.etcd.server, self.directory, *self.flags())

    def run(self, steps: int) -> None:
        for step in self.chance.choices(list(self.weights), list(self.weights.values()), k=steps):
            step()

    def often(self, share: float) -> bool:
        return self.chance.random() < share

    def as_root(self, path: str, /, **request: object) -> Json:
        return self.server.v3(path, self.server.log_in(), **request)

    def as_anyone(self, path: str, /, **request: object) -> None:
        user = self.chance.choice(USERS)
        # From the moment an alarm is activated until its next restart, etcd before 3.6 does not check permissions.
        is_root = self.often(0.6) or (self.has_alarm and self.etcd.minor < 6)
        token = self.server.log_in() if is_root else self.server.log_in(user, self.passwords[user])
        header = self.server.v3(path, token, **request).get("header", {})
        self.revision = max(self.revision, int(header.get("revision", 0)))

    def key_range(self) -> Json:
        key, end = self.chance.choice(RANGES)
        return {"key": encode(key), "range_end": encode(end)}

    def put(self) -> Json:
        value = self.chance.randbytes(self.chance.choice([0, 3, 3, 3, 5000]))
        request: Json = {"key": encode(self.chance.choice(KEYS)), "prev_kv": self.often(0.2)}
        request |= {"ignore_value": True} if self.often(0.1) else {"value": encode(value)}
        if self.often(0.4):
            request |= {"ignore_lease": True} if self.often(0.2) else {"lease": self.chance.choice(LEASES)}
        return request

    def txn(self, depth: int = 0) -> Json:
        def operation() -> Json:
            kind = self.chance.choice(["put", "put", "delete", "range", "put" if depth else "txn"])
            if kind == "put":
                return {"request_put": self.put()}
            if kind == "delete":
                return {"request_delete_range": self.key_range()}
            if kind == "range":
                return {"request_range": {**self.key_range(), "revision": self.chance.choice([0, 0, 1, 10**6])}}
            return {"request_txn": self.txn(depth + 1)}

        compare = {**self.key_range(), "target": "VERSION", "version": self.chance.randint(0, 2),
                   "result": self.chance.choice(["EQUAL", "GREATER", "LESS"])}
        return {"compare": [compare] * self.chance.randint(0, 1),
                "success": [operation() for _ in range(self.chance.randint(0, 3))],
                "failure": [operation() for _ in range(self.chance.randint(0, 2))]}

    def write(self) -> None:
        path, request = self.chance.choices(
            [("kv/put", self.put()), ("kv/deleterange", self.key_range()), ("kv/txn", self.txn())], [5, 2, 3])[0]
        self.as_anyone(path, **request)

    def lease(self) -> None:
        if self.often(0.6):
            self.as_anyone("lease/grant", ID=self.chance.choice(LEASES), TTL=self.chance.choice([5000, 9000, 10**10]))
        else:
            self.as_anyone("lease/revoke", ID=self.chance.choice(LEASES))

    def compact(self) -> None:
        if self.often(0.5):
            self.as_anyone("kv/deleterange", **self.key_range())
        revision = self.revision - self.chance.choice([0, 0, 0, 1, 5, -3])
        self.as_root("kv/compaction", revision=max(revision, 1), physical=self.often(0.5))

    def alarm(self) -> None:
        active = self.as_root("maintenance/alarm", action="GET").get("alarms", [])
        if active and self.often(0.8):
            self.as_root("maintenance/alarm", action="DEACTIVATE", **min(active, key=str))
        else:
            kind = self.chance.choice(["NOSPACE", "NOSPACE", "CORRUPT"])
            self.as_root("maintenance/alarm", action="ACTIVATE", memberID=self.chance.randint(1, 2), alarm=kind)
        self.has_alarm = bool(self.as_root("maintenance/alarm", action="GET").get("alarms"))

    def change_auth(self) -> None:
        user, role, password = (self.chance.choice(names) for names in (USERS, ROLES, PASSWORDS))
        permission = {**self.key_range(), "permType": self.chance.choice(["READ", "WRITE", "READWRITE"])}
        if self.often(0.03):
            permission |= {"key": encode("b"), "range_end": encode("a")}
        choices: list[tuple[int, str, Json]] = [
            (4, "user/add", {"name": user, "password": password, "options": {"no_password": self.often(0.2)}}),
            (1, "user/delete", {"name": user}),
            (2, "user/changepw", {"name": user, "password": password}),
            (4, "user/grant", {"user": user, "role": role}),
            (1, "user/revoke", {"name": user, "role": role}),
            (4, "role/add", {"name": role}),
            (1, "role/delete", {"role": role}),
            (14, "role/grant", {"name": role, "perm": permission}),
            (3, "role/revoke", {"role": role, **self.key_range()})]
        _, path, request = self.chance.choices(choices, [weight for weight, _, _ in choices])[0]
        if self.often(0.1):
            self.as_anyone("auth/" + path, **request)
        elif "header" in self.as_root("auth/" + path, **request) and "password" in request:
            self.passwords[user] = password

    def switch_auth(self) -> None:
        if self.often(0.3):
            self.as_root("auth/disable")
            return
        if self.often(0.9):
            self.as_root("auth/user/add", name="root", password=ROOT_PASSWORD)
            self.as_root("auth/user/grant", user="root", role="root")
        self.as_root("auth/enable")

    def members(self) -> list[Json]:
        return list(self.as_root("cluster/member/list")["members"])

    def change_members(self) -> None:
        """Adds only learners, so that the quorum stays."""
        url = self.chance.choice([*UNUSED_PEER_URLS, self.server.peer_url])
        absent = sorted((it for it in self.members() if not it.get("name")), key=lambda it: it["peerURLs"])
        member = self.chance.choice(absent)["ID"] if absent and self.often(0.9) else 12345
        action = self.chance.choice(["add", "add", "remove", "remove", "update", "promote"])
        if action == "add":
            self.as_root("cluster/member/add", peerURLs=[url], isLearner=True)
        elif action == "update":
            self.as_root("cluster/member/update", ID=member, peerURLs=[url])
        else:
            self.as_root("cluster/member/" + action, ID=member)

    def add_voter(self) -> None:
        """Starts a second etcd as a learner, and promotes it."""
        for member in self.members():
            if not member.get("name"):
                self.as_root("cluster/member/remove", ID=member["ID"])
        added = self.as_root("cluster/member/add", peerURLs=[self.peer.peer_url], isLearner=True)["member"]["ID"]
        self.peer.launch(self.etcd.server, self.peer_directory, *self.flags(), "--initial-cluster-state=existing",
                         *self.peer.identity(self.peer_directory, self.server))
        self.wait("the promotion", lambda: "header" in self.as_root("cluster/member/promote", ID=added))
        self.wait("the new member to publish itself", lambda: all(it.get("name") for it in self.members()))
        # A restart of one of two voters loses the quorum.
        self.weights[self.restart] = 0

    def write_v2(self) -> None:
        method = self.chance.choices(["PUT", "POST", "DELETE"], [6, 2, 2])[0]
        options: dict[str, tuple[float, list[object]]] = {
            "value": (0.8, ["1", "2", "", "<é>"]), "dir": (0.15, ["true"]), "ttl": (0.2, [5000, 9000]),
            "prevValue": (0.1, ["1", "2"]), "prevIndex": (0.2, [self.v2_index, self.v2_index - 1]),
            "prevExist": (0.15, ["true", "false"]), "refresh": (0.05, ["true"]), "recursive": (0.3, ["true"])}
        form = {name: self.chance.choice(values) for name, (share, values) in options.items() if self.often(share)}
        path = self.chance.choice(V2_PATHS)
        for _ in range(self.chance.randint(1, 2)):
            self.v2_index = max(self.v2_index, self.server.v2_keys(method, path, **form)[2])
            # This write only takes effect again if a replay arrives at the same indices.
            method, form = "PUT", {"value": "swapped", "prevIndex": self.v2_index}

    def change_v2_auth(self) -> None:
        user, role = self.chance.choice(USERS), self.chance.choice([*ROLES, "guest"])
        change = self.chance.choice(["grant", "revoke"])
        patterns = {"kv": {self.chance.choice(["read", "write"]): [self.chance.choice(["/a*", "/d", "/*"])]}}
        choices: list[tuple[str, str, Json | None]] = [
            ("PUT", "users/root", {"user": "root", "password": ROOT_PASSWORD}),
            ("PUT", "users/" + user, {"user": user, "password": self.chance.choice(PASSWORDS)}),
            ("PUT", "users/" + user, {"user": user, change: [role]}),
            ("DELETE", "users/" + user, None),
            ("PUT", "roles/" + role, {"role": role, "permissions": patterns}),
            ("PUT", "roles/" + role, {"role": role, change: patterns}),
            ("DELETE", "roles/" + role, None),
            ("PUT", "enable", None),
            ("DELETE", "enable", None)]
        method, path, body = self.chance.choice(choices)
        self.server.v2(method, "auth/" + path, body)

    def wait_for_expiry(self) -> None:
        """Lets a lease and a v2 key expire. Nothing else expires during a run."""
        if self.has_alarm:
            return
        self.as_root("lease/grant", ID=99, TTL=1)
        self.as_root("kv/put", key=encode("expiring"), lease=99)
        if self.etcd.has_v2:
            self.server.v2_keys("PUT", "/expiring", value="soon", ttl=1)
            self.wait("the v2 key to expire", lambda: self.server.v2_keys("GET", "/expiring")[0] == 404)
        self.wait("the lease to expire", lambda: {"ID": "99"} not in self.as_root("lease/leases").get("leases", []))

    def restart(self) -> None:
        self.server.stop(self.chance.choice([signal.SIGTERM, signal.SIGKILL]))
        self.start()

    def wait(self, what: str, is_done: Callable[[], bool]) -> None:
        end = time.monotonic() + PATIENCE_SECONDS
        while not is_done():
            if time.monotonic() > end:
                raise Failure(f"etcd: timed out waiting for {what}")
            time.sleep(0.05)
