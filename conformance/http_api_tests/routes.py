"""The behavior of the routes without authentication."""

import base64
import json
import subprocess
from concurrent.futures import ThreadPoolExecutor

from harness import encode, wait_for
from service_tests import tools

from .client import Client, Response, ctl, start


def keys(cluster):
    http = start(cluster)
    for target, key in ("/a/../b//c+%2541", "/a/../b//c+%41"), ("?key=x+y%26", "x+y&"), ("/", "/"):
        written = http(f"PUT /kv{target}", "a=b&c\n", Content_Type="application/x-www-form-urlencoded")
        assert ctl(cluster, f"get {key}") == f"{key}\na=b&c\n\n"
        assert http(f"GET /kv{target}").headers["ETag"] == f'"{written.revision}"'
    binary, text = bytes(range(256)) * 4000, 'é"\0€<' * 99_999
    http("PUT /kv/p/%ff", iter([binary[:7], binary[7:]]), Expect="100-continue")
    http("PUT /kv/p/a", text.encode())
    http("PUT /kv/p/b")
    assert http("GET /kv/p/%FF").body == http("GET /kv/p/%FF?wait=1").body == binary
    assert http("HEAD /kv/p/%ff?wait=1").headers["Content-Length"] == str(len(binary))
    head = ["curl", "-sI", "--noproxy", "*", "--http2-prior-knowledge", f"{http.node.url}/kv/p/%ff"]
    assert f"content-length: {len(binary)}" in subprocess.check_output(head, text=True)
    listed = [{"key": "/p/a", "value": text, "mod_revision": 6}, {"key": "/p/b", "value": "", "mod_revision": 7},
              {"key_base64": "L3Av/w==", "value_base64": base64.b64encode(binary).decode(), "mod_revision": 5}]
    for query in "", "&wait=1", "&after=/", "&stale":
        assert http(f"GET /kv/p/?prefix{query}").json == {"revision": 7, "kvs": listed}
    page = http("GET /kv/p/?prefix&keys&limit=1&after=/p/a").json
    assert page == {"revision": 7, "more": True, "kvs": [{"key": "/p/b", "mod_revision": 7}]}
    assert http("GET /kv/p/?prefix&after=/q&limit=1").json == {"revision": 7, "kvs": []}
    assert http("DELETE /kv/p/?prefix").json == {"revision": 8, "deleted": 3}
    assert http("GET /kv/p/?prefix&rev=5").json == {"revision": 5, "kvs": listed[2:]}
    ctl(cluster, "compaction 8")
    assert http("GET /kv/p/a?rev=6", status=410).revision == 8


def conditions(cluster):
    http = start(cluster)
    # The statuses of a write and a read of an existing key, and of a put of a missing one.
    for headers, write, read, create in [
        ({"If_Match": "*"}, 200, 200, 412), ({"If_Match": '"1", "a,b",, TAG'}, 200, 200, 412),
        ({"If_Match": "W/TAG"}, 412, 412, 412), ({"If_Match": '"0"'}, 412, 412, 412),
        ({"If_None_Match": "*"}, 412, 304, 200), ({"If_None_Match": '"1", W/TAG'}, 412, 304, 200),
        ({"If_None_Match": '"1"'}, 200, 200, 200), ({"If_Match": "TAG", "If_None_Match": "*"}, 412, 304, 412),
        ({"If_Match": "2"}, 400, 400, 400), ({"If_Match": ""}, 400, 400, 400), ({"If_Match": "*, TAG"}, 400, 400, 400),
    ]:
        for line, status in [("PUT /kv/k", write), ("PUT /kv/k?ttl=1h", write), ("DELETE /kv/k", write),
                             ("GET /kv/k", read), ("PUT /kv/new", create), ("PUT /kv/new?ttl=1h", create)]:
            http("DELETE /kv/new", status=None)
            before = http("PUT /kv/k", "old")
            given = {name: value.replace("TAG", before.headers["ETag"]) for name, value in headers.items()}
            changes = status == 200 and "GET" not in line
            assert http(line, "new", status, **given).revision == before.revision + changes
    assert not leases(http)


def refusals(cluster):
    http = start(cluster, "--max-request-bytes=100000")
    http("PUT /kv/a", "kept")
    for status, lines in {
        400: ["GET /kv", "GET /kv/%zz", "GET /kv/a?recurse", "GET /kv/a?key=b", "GET /kv/a?limit=1", "GET /kv/a?rev=9",
              "GET /kv/a?wait", "GET /kv/a?wait=-1", "GET /kv/a?wait=1&rev=1", "GET /kv/a?timeout=1s",
              "GET /kv/a?stale&stale", "PUT /kv/a?prefix", "PUT /kv/a?ttl=", "PUT /kv/a?ttl=0", "PUT /kv/a?ttl=99y",
              "DELETE /kv/?prefix", "DELETE /kv?prefix", "DELETE /kv?key=%2F&prefix", "DELETE /kv/a?prefix=no",
              "GET /services/Web", "GET /services?format=x", "PUT /services/web/a", "PUT /services/a%2Fb/a:1"],
        404: ["GET /kv/b", "DELETE /kv/b", "DELETE /services/web/a:1", "GET /services/a/b/c"],
        405: ["POST /kv/a", "DELETE /services/web", "GET /services/web/a:1"],
    }.items():
        for line in lines:
            assert http(line, status=status).json["error"]
    for body in "zone=a", "[]", '{"__address__": "b"}', '{"a": "\\n"}':
        http("PUT /services/web/a:1", body, 400)
    http("PUT /services/web/a:1", json.dumps({"a": "x" * 20_000}), 413)
    http("PUT /kv/a", "x" * 100_000, 413)
    http("DELETE /kv/a?prefix", status=400, If_Match="*")
    http("PUT /kv/a", status=403, X_Quorra_UI="1")
    assert http("GET /kv/a").revision == 2 and not leases(http)


def leases(http):
    http("GET /kv/barrier", status=404)
    return [it["ID"] for it in http.node.v3("lease/leases").get("leases", [])]


def ttl(cluster):
    http, members = start(cluster), [Client(node) for node in cluster.nodes]
    assert {member("PUT /kv/k?ttl=1h", "v").revision for member in members} == {2}
    (own,) = leases(http)
    assert http("PUT /kv/k?ttl=60m", "w").json == {"revision": 3, "ttl": 3600} and leases(http) == [own]
    # Neither a lease with another key nor another client's is renewed or revoked.
    foreign = http.node.v3("lease/grant", TTL=3600)["ID"]
    http.node.v3("kv/put", key=encode("/guest"), lease=own)
    http.node.v3("kv/put", key=encode("/session"), lease=foreign)
    assert [http("PUT /kv/k?ttl=1h", "w").revision, http("PUT /kv/session?ttl=1h").revision] == [6, 7]
    http("DELETE /kv/session")
    with ThreadPoolExecutor(12) as pool:
        list(pool.map(lambda n: members[n % 3](f"PUT /kv/k?ttl={n % 4 + 1}h", str(n % 5)), range(120)))
        locks = pool.map(lambda n: members[n % 3]("PUT /kv/lock?ttl=1h", "", None, If_None_Match="*").status, range(12))
        assert sorted(locks) == [200] + [412] * 11
    http("GET /kv/k")
    assert len(leases(http)) == 4
    http("PUT /kv/k", "permanent")
    http("DELETE /kv/lock")
    for name in "abc":
        http(f"PUT /kv/p/{name}?ttl=1h")
    http.node.v3("kv/put", key=encode("/p/d"), lease=foreign)
    http("DELETE /kv/p/?prefix")
    assert set(leases(http)) == {own, foreign}
    # A key that is repeated outlives one with a longer TTL.
    http("PUT /kv/left?ttl=4s")
    tags = set()
    wait_for("the expiry", lambda: tags.add(http("PUT /kv/kept?ttl=3s").headers["ETag"])
             or http("GET /kv/left", status=None).status == 404)
    assert len(tags) == 1


def waits(cluster):
    http = start(cluster)
    http("PUT /kv/p/a", "1")
    waiting = [http.send(f"GET /kv/p/{it}wait=2") for it in ("a?", "?prefix&", "b?")]
    http.await_watchers(3)
    # The search through these takes several slices.
    for _ in range(50):
        http.node.v3("kv/txn", success=[{"request_put": {"key": encode(f"/other/{n}")}} for n in range(128)])
    assert http("GET /kv/p/?prefix&wait=2&timeout=0", status=304).revision == 52
    http("DELETE /kv/p/a")
    assert Response(waiting[0]).status == 404
    assert Response(waiting[1]).json == http("GET /kv/p/?prefix&wait=2").json == {"revision": 53, "kvs": []}
    waiting[2].close()
    http.await_watchers(0)
    ctl(cluster, "compaction 53")
    for revision in 0, 2, 52, 99:
        assert http(f"GET /kv/p/a?wait={revision}", status=404).revision == 53
    last = http.send("GET /kv/p/a?wait=53")
    http.await_watchers(1)
    http("PUT /kv/other")
    http.node.stop()
    ended = Response(last)
    assert (ended.status, ended.revision) == (503, 53)


def catalog(cluster):
    http, put = start(cluster), "PUT /services/web/10.0.0.7:80?ttl=1h"
    assert http("GET /services/web?format=prometheus").json == []
    assert http(put, '{"a.b": "c", "job": 1}').revision == http(put).revision == 2
    listed = [{"address": "10.0.0.7:80", "metadata": {"a.b": "c", "job": "1"}}]
    assert http("GET /services/web").json == {"revision": 2, "instances": listed}
    labels = {"service": "web", "a_b": "c"}
    assert http("GET /services?format=prometheus").json == [{"targets": ["10.0.0.7:80"], "labels": labels}]
    waiting = http.send("GET /services/web?wait=2")
    ctl(cluster, "catalog drain web 10.0.0.7:80 --reason=upgrade")
    assert Response(waiting).json == {"revision": 3, "instances": []}
    assert http(put).json == {"revision": 3, "ttl": 3600, "state": "drained"}
    waiting = http.send("GET /services?wait=3")
    http("DELETE /services/web/10.0.0.7:80")
    counts = {"name": "web", "passing": 0, "failing": 0, "starting": 0, "drained": 1}
    assert Response(waiting).json["services"] == [counts]
    http(put, json.dumps({"metadata": listed[0]["metadata"]}))
    (instance,) = http("GET /services/web?all").json["instances"]
    assert (instance["state"], instance["reason"]) == ("drained", "upgrade")
    ctl(cluster, "catalog resume web 10.0.0.7:80")
    assert http("GET /services/web").json == {"revision": http(put).revision, "instances": listed}
    assert len(leases(http)) == 1
    for port in range(400):
        http(f"PUT /kv/skydns/internal/svc/many/{port}", json.dumps({"Addr": f"h:{port % 300}"}))
    many = http("GET /services/many?all").json
    assert [it["address"] for it in many["instances"]] == ctl(cluster, "catalog list many").split()
    assert (len(many["instances"]), many["skipped_count"]) == (299, 2)


def flags(cluster):
    http = start(cluster, "--catalog-prefix=/svc", "--cors=http://friend.test", "--host-whitelist=127.0.0.1")
    http("PUT /services/web/a:1")
    shared = http("GET /kv/svc/web/a-1", Origin="http://friend.test")
    assert shared.headers["Access-Control-Allow-Origin"] == "http://friend.test"
    http("GET /services", status=403, Origin="http://other.test")
    http("GET /services", status=421, Host="other.test")
    for flag, dashboard in ("--enable-http-api=false", 200), ("--enable-grpc-gateway=false", 404):
        http = start(cluster, flag)
        for line in "PUT /kv/a", "GET /services", "GET /openapi.json", "PUT /v3/quorra/services/web/a:1":
            assert http(line, status=404).revision == -1
        http("GET /v3/quorra/services", status=dashboard)


def openapi(cluster):
    node = start(cluster).node
    # Some combinations of valid parameters are invalid, which OpenAPI cannot say.
    command = [tools.python("schemathesis", "4.32.5"), "run", f"{node.url}/openapi.json", "--seed=1", "--checks=all",
               "--max-examples=20", "--phases=examples,coverage,fuzzing", "--exclude-checks=positive_data_acceptance"]
    (node.data.parent / "schemathesis.toml").write_text('[parameters]\n"query.wait" = 0\n')
    done = subprocess.run(command, cwd=node.data.parent, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    return next(line.strip() for line in done.stdout.splitlines() if " generated, " in line)


ALL = keys, conditions, refusals, ttl, waits, catalog, flags, openapi
