"""Everything that a client can read from a member, in a form that is equal for etcd and Quorra.

Observing changes the member. Some faults only show after a change, such as a permission that survives its revocation.
"""

import contextlib
import http.client
import json
from typing import Any

from etcd_process import ROOT_PASSWORD, Failure, Json, Server, basic_auth, encode
from etcd_workload import PASSWORDS, V2_PATHS, Etcd

Observation = dict[str, Any]

ALL_KEYS = {"key": encode("\0"), "range_end": encode("\0")}
LAST_KEY = encode("the last write")
FIRST_WRITE = 2


def observe(server: Server, etcd: Etcd, with_v2: bool) -> Observation:
    found: Observation = {}
    if with_v2:
        observe_v2(server, found)
    token = server.log_in()
    found["auth is enabled"] = bool(token)
    if etcd.minor > 4:
        found["auth revision"] = checked(server.v3("auth/status", token))["authRevision"]
    members = checked(server.v3("cluster/member/list", token))
    found["members"] = (
        members["header"]["cluster_id"],
        members["header"]["member_id"],
        sorted((it["ID"], it["peerURLs"], it.get("isLearner", False)) for it in members["members"]),
    )
    checked(server.v3("auth/disable", token))
    alarms = checked(server.v3("maintenance/alarm", action="GET")).get("alarms", [])
    found["alarms"] = sorted((it["memberID"], it["alarm"]) for it in alarms)
    for alarm in alarms:
        checked(server.v3("maintenance/alarm", action="DEACTIVATE", **alarm))
    observe_keys(server, etcd, found)
    observe_auth(server, found)
    return found


def checked(response: Json) -> Json:
    if "code" in response:
        raise Failure(f"a request of the comparison failed: {response}")
    return response


def observe_keys(server: Server, etcd: Etcd, found: Observation) -> None:
    found["revision"] = checked(server.v3("kv/range", **ALL_KEYS))["header"]["revision"]
    leases = sorted(it["ID"] for it in checked(server.v3("lease/leases")).get("leases", []))
    for lease in leases:
        response = checked(server.v3("lease/timetolive", ID=lease, keys=True))
        found["lease " + lease] = response["grantedTTL"], sorted(response.get("keys", []))
        checked(server.v3("lease/revoke", ID=lease))
    last = int(checked(server.v3("kv/put", key=LAST_KEY))["header"]["revision"])
    if etcd.minor > 4:
        found["hash"] = checked(server.v3("maintenance/hashkv"))["hash"]
    oldest = last
    while oldest > 0 and "header" in (response := server.v3("kv/range", **ALL_KEYS, revision=oldest)):
        found[f"keys at {oldest}"] = response.get("kvs", [])
        oldest -= 1
    # The first of these watches starts at a compacted revision, if there is one.
    starts = range(max(oldest, 1), last + 1)
    with contextlib.ExitStack() as stack:
        streams = [stack.enter_context(open_watch(server, start)) for start in starts]
        for start, stream in zip(starts, streams, strict=True):
            events, compact_revision = read_watch(stream)
            if len(events) > 1 and not any("prev_kv" in it for it in events[:-1]):
                # etcd notes the prev_kv option only after it has started the watch, and can send events before that.
                events, compact_revision = read_watch(stack.enter_context(open_watch(server, start)))
            if etcd.minor == 4 or oldest + 1 == FIRST_WRITE:
                # Older releases of 3.4 lose these events in a compaction. Quorra keeps them if it replays one.
                # It imports none for the first write, whose deleted keys were never readable (docs/compatibility.md).
                events = [
                    it
                    for it in events
                    if not (it.get("type") == "DELETE" and int(it["kv"]["mod_revision"]) == oldest + 1)
                ]
            found[f"watch from {start}"] = events, compact_revision


def open_watch(server: Server, start: int) -> contextlib.closing[http.client.HTTPConnection]:
    request = {"create_request": {**ALL_KEYS, "start_revision": start, "prev_kv": True}}
    return contextlib.closing(server.send("POST", "/v3/watch", json.dumps(request)))


def read_watch(stream: http.client.HTTPConnection) -> tuple[list[Json], str | None]:
    """The events up to the last write, and the compacted revision if the watch is canceled."""
    events: list[Json] = []
    for line in stream.getresponse():
        result = json.loads(line)["result"]
        events += result.get("events", [])
        if result.get("canceled") or (events and events[-1]["kv"]["key"] == LAST_KEY):
            return events, result.get("compact_revision")
    raise Failure("a watch ended before the last write")


def permissions(server: Server, role: str) -> dict[tuple[str, str], list[str]]:
    """The access to each range. etcd can list a range twice, and a range that has no keys; Quorra does neither."""
    access: dict[tuple[str, str], set[str]] = {}
    for it in checked(server.v3("auth/role/get", role=role)).get("perm", []):
        kind = it.get("permType", "READ")
        access.setdefault((it["key"], it.get("range_end", "")), set()).update(
            name for name in ("READ", "WRITE") if name in kind
        )
    return {keys: sorted(kinds) for keys, kinds in access.items() if keys != (encode("b"), encode("a"))}


def observe_auth(server: Server, found: Observation) -> None:
    for role in checked(server.v3("auth/role/list")).get("roles", []):
        found["role " + role] = granted = permissions(server, role)
        for key, end in granted:
            checked(server.v3("auth/role/revoke", role=role, key=key, range_end=end))
        found[f"role {role} after revoking everything"] = permissions(server, role)
    users = checked(server.v3("auth/user/list")).get("users", [])
    for user in users:
        found["user " + user] = checked(server.v3("auth/user/get", name=user)).get("roles", [])
    server.v3("auth/user/add", name="root", password=ROOT_PASSWORD)
    checked(server.v3("auth/user/grant", user="root", role="root"))
    checked(server.v3("auth/enable"))
    for user in sorted(set(users) - {"root"}):
        found["passwords of " + user] = [password for password in PASSWORDS if server.log_in(user, password)]
        checked(server.v3("auth/user/changepw", server.log_in(), name=user, password="new"))
        found[f"{user} can use a new password"] = bool(server.log_in(user, "new"))


def comparable(value: Any) -> Any:
    """A v2 response without its TTLs, which count down."""
    if isinstance(value, list):
        return [comparable(it) for it in value]
    if isinstance(value, dict):
        return {name: comparable(it) for name, it in value.items() if name != "ttl"}
    return value


def observe_v2(server: Server, found: Observation) -> None:
    status, root, found["v2 index"] = server.v2_keys("GET", "/", recursive="true", sorted="true")
    if status != 200:
        raise Failure(f"v2 keys cannot be read: {root}")
    found["v2 auth is enabled"] = server.v2("GET", "auth/enable")
    found["v2 roles"] = server.v2("GET", "auth/roles")
    found["v2 users"] = users = server.v2("GET", "auth/users")
    for user in [it["user"] for it in users[1].get("users") or [] if it["user"] != "root"]:
        found["v2 access of " + user] = [
            server.request("GET", "/v2/keys/a", "", basic_auth(user, it))[0] for it in PASSWORDS
        ]
    server.v2("DELETE", "auth/enable")
    found["v2 keys"] = comparable(root)
    for path in V2_PATHS:
        found["v2 key " + path] = comparable(server.v2_keys("GET", path, sorted="true")[1].get("node"))
    server.v2_keys("PUT", "/last", value="write")
    index, events = 1, []
    while True:
        event = server.v2_keys("GET", "/", wait="true", recursive="true", waitIndex=index)[1]
        if event.get("node", {}).get("key") == "/last":
            break
        events.append(comparable(event))
        if "errorCode" in event:
            break
        index = event["node"]["modifiedIndex"] + 1
    found["v2 events"] = events
