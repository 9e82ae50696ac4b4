"""Steps of the tour for the Services view."""

import json

from cluster import Cluster, encoded

PREFIX = "/skydns/internal/svc/"


def register(cluster, service, host, prefix=PREFIX, **metadata):
    """Writes a record as `quorractl catalog register` does, and returns its lease."""
    lease = cluster.ask("lease/grant", {"TTL": 600})["ID"]
    record = {"host": host, "port": 8080, "ttl": 5, "Addr": f"{host}:8080", "meta": metadata}
    cluster.put(f"{prefix}{service}/{host.replace('.', '-')}-8080", json.dumps(record), lease=lease)
    return lease


def services(visitor, given):
    with Cluster(given.programs, "--ui-cluster-name=production", names=["infra1"]) as cluster:
        for step in (changes, interruption, many_instances, limited_users):
            step(visitor, cluster)
    with Cluster(given.programs, "--ui-services-prefix=/svc", names=["infra1"]) as cluster:
        register(cluster, "<img src=x onerror=hacked=1>", "10.0.0.1", "/svc/")
        register(cluster, "web", "10.0.0.1", "/svc/", note="<script>\u202e")
        cluster.put("/svc/web/broken", "10.0.0.2:80")
        visitor.enter(cluster.url() + "/ui/#/services", f"Cluster {cluster.overview()['cluster']}")
        visitor.judge("hostile-services", r"note=<script>\u202e", "not a service record", "must be a DNS label",
                      "1 instance of 1 service", "2 invalid records")
        cluster.kill("infra1")
        visitor.read("has not been updated since", "10.0.0.1:8080")


def changes(visitor, cluster):
    visitor.enter(cluster.url() + "/ui/#/services")
    visitor.read("production", "anonymous", within="header")
    visitor.judge("empty-services", "No instances", PREFIX)
    names = ["checkout", "checkout", "search", "web", "web", "web"]
    leases = [register(cluster, name, f"10.0.0.{n}", zone="abc"[n % 3], version="2.14")
              for n, name in enumerate(names, 1)]
    visitor.read("min of 10 min", within=".services tr:nth-child(6)")
    for name, host, state, reason in [("web", "10.0.0.8", "failing", "--check-http failed: the status is 503"),
                                      ("worker", "10.0.0.9", "failing", "--check-tcp failed: Connection refused"),
                                      ("checkout", "10.0.0.10", "drained", "kernel upgrade")]:
        key = f"/quorra/health{PREFIX}{name}/{host.replace('.', '-')}-8080"
        status = {"address": f"{host}:8080", "state": state, "reason": reason}
        if state == "drained":
            cluster.put(f"{key}/drain", json.dumps(status))
            status |= {"state": "passing", "reason": ""}
        cluster.put(key, json.dumps(status), lease=leases[0])
    visitor.read("failing", "the status is 503", within=".services tbody tr")
    visitor.read("kernel upgrade", "min of 10 min", within=".services tr:nth-child(3)")
    visitor.judge("services", "2 failing, 1 drained. No passing instance: worker.", "6 instances of 3 services",
                  "10.0.0.3:8080", "zone=a")
    visitor.reach("web/10-0-0-5")
    cluster.ask("lease/revoke", {"ID": leases[2]})
    visitor.read("5 instances of 2 services")
    assert visitor.run("document.activeElement.textContent") == "web/10-0-0-5-8080", "a change has taken the focus"


def interruption(visitor, cluster):
    """A change is shown although it was compacted while the tab had no watch."""
    visitor.run("""Object.defineProperty(document, 'hidden', {value: true, configurable: true});
        document.dispatchEvent(new Event('visibilitychange'))""")
    register(cluster, "web", "10.0.0.7")
    cluster.put("/other", "")
    cluster.ask("kv/compaction", {"revision": cluster.revision()})
    visitor.run("delete document.hidden")
    visitor.read("10.0.0.7:8080")


def many_instances(visitor, cluster):
    for service in range(10):
        records = ((f"/many/s{service}/{n:03}", json.dumps({"Addr": f"h{n}.s{service}:80"})) for n in range(1000))
        puts = [{"request_put": {"key": encoded(key), "value": encoded(value)}} for key, value in records]
        cluster.ask("kv/txn", {"success": puts})
    visitor.reach("Prefix")
    visitor.type("/many")
    visitor.press("Enter")
    visitor.judge("many-services", "10,000 instances of 10 services", "1 to 100 of 10,000", brief=True)
    visitor.press("/")
    visitor.type("h999.s9")
    visitor.read("1 instance of 1 service", "s9/999")


def limited_users(visitor, cluster):
    cluster.guard({"web": PREFIX + "web/", "app": "/app/"})
    for user, text in (("web", "4 instances of 1 service"), ("app", "do not have permission")):
        visitor.enter(cluster.url() + "/ui/#/services")
        visitor.log_in(user)
        visitor.read("production", user, within=".identity")
        visitor.judge(f"services-of-{user}", text, refused=True)
