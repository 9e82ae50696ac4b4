"""Authentication, permissions, limits and the audit log."""

import json
import random
import subprocess
from collections import Counter

from harness import encode, wait_for

from .client import Client, Response, ctl, start

WEB = "/skydns/internal/svc/web/"
PLACES = ["/", "/a", "/a/", "/a/b", "/b", "/skydns/", WEB, WEB + "h-1", "/quorra/health/"]


def secure(cluster, users, *flags):
    """Each permission of a user is (TYPE, KEY, IS_PREFIX), and gets a role. Returns root's client."""
    node = start(cluster, *flags).node
    for user, granted in {"root": [], **users}.items():
        node.v3("auth/user/add", name=user, password="secret")
        for number, (kind, key, is_prefix) in enumerate(granted):
            end, role = key[:-1] + chr(ord(key[-1]) + 1) if is_prefix else "", f"{user}{number}"
            node.v3("auth/role/add", name=role)
            node.v3("auth/role/grant", name=role, perm={"permType": kind, "key": encode(key), "range_end": encode(end)})
            node.v3("auth/user/grant", user=user, role=role)
    node.v3("auth/user/grant", user="root", role="root")
    node.v3("auth/enable")
    cluster.client_flags = ["--user=root:secret"]
    return Client(node, "root:secret")


def requests(key):
    """A request, its headers, and a transaction of quorractl with the gRPC operations that it stands for."""
    compare, record = f'mod("{key}") > "0"\n', WEB + "h-1"
    return [
        (f"GET /kv{key}", {}, f"\nget {key}"), (f"HEAD /kv{key}?stale", {}, f"\nget {key}"),
        (f"GET /kv{key}?prefix&keys", {}, f"\nget {key} --prefix"),
        (f"GET /kv{key}?prefix&after=z", {}, f"\nget {key} --prefix"),
        (f"GET /kv{key}?prefix&wait=NOW&timeout=0", {}, f"\nget {key} --prefix"),
        (f"PUT /kv{key}", {}, f"\nput {key} v"), (f"PUT /kv{key}?ttl=1h", {}, f"{compare}\nput {key} v"),
        (f"PUT /kv{key}?ttl=1h", {"If_None_Match": "*"}, f"{compare}\nput {key} v"),
        (f"PUT /kv{key}", {"If_Match": '"1"'}, f"{compare}\nput {key} v"),
        (f"DELETE /kv{key}", {}, f"\ndel {key}"), (f"DELETE /kv{key}?prefix", {}, f"\ndel {key} --prefix"),
        (f"DELETE /kv{key}", {"If_Match": "*"}, f"{compare}\ndel {key}"),
        ("GET /services", {}, "\nget /skydns/internal/svc/ --prefix"),
        ("GET /services/web?all&wait=NOW&timeout=0", {}, f"\nget {WEB} --prefix"),
        ("PUT /services/web/h:1?ttl=1h", {}, f"\nget {record}\nput {record} v"),
        ("DELETE /services/web/h:1", {}, f"\ndel {record}"),
    ]


def permissions(cluster):
    chance, results = random.Random(1), Counter()
    users = {user: [(chance.choice(["READ", "WRITE", "READWRITE"]), chance.choice(PLACES), chance.random() < 0.7)
                    for _ in range(chance.randint(1, 6))] for user in "abcdefghijkl"}
    root = secure(cluster, users)
    for _ in range(200):
        user, key = chance.choice(list(users)), chance.choice(PLACES[1:5])
        line, headers, transaction = chance.choice(requests(key))
        for target in f"/kv/quorra/health{WEB}h-1/drain", "/services/web/h:1", f"/kv{key}":
            now = root(chance.choice([f"PUT {target}?ttl=1h", f"DELETE {target}"]), status=None).revision
        if chance.random() < 0.5:
            headers["Authorization"] = root.node.v3("auth/authenticate", name=user, password="secret")["token"]
        if line.startswith("DELETE /services") and root(f"GET /kv{WEB}h-1", status=None).status == 404:
            # A drained instance has a status instead of a record.
            if Client(root.node, f"{user}:secret")(f"GET /kv/quorra/health{WEB}h-1", status=None).status == 200:
                transaction += f"\ndel /quorra/health{WEB}h-1"
        response = Client(root.node, f"{user}:secret")(line.replace("NOW", str(now)), status=None, **headers)
        done = subprocess.run(cluster.command(f"--user={user}:secret", "txn"), input=transaction + "\n\n\n",
                              capture_output=True, text=True)
        assert done.returncode == 0 or "permission denied" in done.stderr, done.stderr
        expected = (403,) if done.returncode else (200, 304, 404, 412)
        assert response.status in expected, (users[user], line, headers, response.status, response.body)
        assert response.status != 403 or response.revision == now
        results["denied" if done.returncode else "allowed"] += 1
    assert min(results["denied"], results["allowed"]) > 40, results
    return dict(results)


def drained(cluster):
    root = secure(cluster, {"app": [("READWRITE", WEB, True), ("READ", "/quorra/health/", True)]})
    app = Client(root.node, "app:secret")
    app("PUT /services/web/h:1?ttl=1h")
    ctl(cluster, "catalog drain web h:1")
    app("DELETE /services/web/h:1", status=403)
    ctl(cluster, "catalog resume web h:1")
    app("DELETE /services/web/h:1")
    app("DELETE /services/web/h:1", status=404)


def passwords(cluster):
    root = secure(cluster, {"app": [("READWRITE", "/app/", True)]})
    token = root.node.v3("auth/authenticate", name="root", password="secret")["token"]
    root("PUT /kv/app/k", Authorization=f"bearer {token}")
    for headers in {}, {"Authorization": "Basic !"}, {"Authorization": f"Basic {encode('nobody:secret')}"}:
        assert Client(root.node)("GET /kv/app/k", status=401, **headers).headers["WWW-Authenticate"].startswith("Basic")
    waiting, old = Client(root.node, "app:secret").send("GET /kv/app/k?wait=2"), "secret"
    root.await_watchers(1)
    for number in range(24):
        new, node = f"é:{number}", cluster.nodes[number % 3]
        Client(node, f"app:{old}")("GET /kv/app/k")
        root("POST /v3/auth/user/changepw", json.dumps({"name": "app", "password": new}), Authorization=token)
        for password, status in [(old, 401), (new, 200)][::1 if number % 2 else -1]:
            Client(node, f"app:{password}")("PUT /kv/app/other" if number % 4 < 2 else "GET /kv/app/k", status=status)
        old = new
    assert Response(waiting).status == 401
    kept, revoked = (Client(root.node, it).send("GET /kv/app/k?wait=2") for it in ("root:secret", f"app:{old}"))
    root.await_watchers(2)
    ctl(cluster, "user revoke-role app app0")
    assert Response(revoked).status == 403
    root("PUT /kv/app/k", "new")
    assert Response(kept).body == b"new"


def audit(cluster):
    log = cluster.nodes[0].data.with_name("audit.log")
    node = secure(cluster, {"app": [("READWRITE", "/app/", True)]}, f"--audit-log={log}", "--audit-level=all").node
    app, expected = Client(node, "app:secret"), []
    for client, line, status, *record in [
        (app, "PUT /kv/app/k", 200, "app", "Put", "ok", "/app/k"),
        (app, "PUT /kv/app/k?ttl=1h", 200, "app", "Txn", "ok", "/app/k"),
        (app, "PUT /kv/app/k?ttl=1h", 200, "app", "LeaseKeepAlive", "ok"),
        (app, "DELETE /kv/app/k", 200, "app", "DeleteRange", "ok", "/app/k"),
        (app, "GET /kv/app/k", 404, "app", "Range", "ok", "/app/k"),
        (app, "GET /kv/app/k?wait=4&timeout=0", 304, "app", "Watch", "ok", "/app/k"),
        (app, "PUT /kv/other?ttl=1h", 403, "app", "Put", "denied", "/other"),
        (app, "GET /kv/other?wait=1", 403, "app", "Watch", "denied", "/other"),
        (Client(node, "root:wrong"), "PUT /kv/app/k", 401, "127.0.0.1", "Put", "denied", "/app/k"),
    ]:
        client(line, "confidential", status)
        expected.append(record)
    wait_for("the last record", lambda: '"claimed_user":"root"' in log.read_text())
    records = [json.loads(line) for line in log.read_text().splitlines()[-len(expected):]]
    found = [[it["identity"], it["method"].split("/")[2], it["outcome"], *{at["key"] for at in it["ranges"]}]
             for it in records]
    assert found == expected and records[3]["deleted"] == 1, records
    assert "confidential" not in log.read_text()
    ctl(cluster, "limit set app --watches=1")
    waiting = app.send("GET /kv/app/k?wait=4")
    app.await_watchers(1)
    app("GET /kv/app/k?wait=4", status=429)
    app("PUT /kv/app/k")
    assert Response(waiting).status == 200


ALL = permissions, drained, passwords, audit
