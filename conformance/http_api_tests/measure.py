"""The cost of requests and of waits. The figures are printed, and not judged."""

import resource
import socket
import time
from pathlib import Path

from .client import start

CONNECTIONS, ROUNDS, WAITS = 50, 400, 10_000


def connect(node, count):
    return [socket.create_connection(("127.0.0.1", node.port)) for _ in range(count)]


def send(connections, line, body=""):
    fields = f"Host: h\r\nContent-Type: application/x-www-form-urlencoded\r\nContent-Length: {len(body)}"
    for connection in connections:
        connection.sendall(f"{line} HTTP/1.1\r\n{fields}\r\n\r\n{body}".encode())


def receive(connections):
    assert all(it.recv(4096).startswith(b"HTTP/1.1 20") for it in connections)


def cpu_seconds(node):
    threads = Path(f"/proc/{node.process.pid}/task").glob("*/schedstat")
    return sum(int(it.read_text().split()[0]) for it in threads) / 1e9


def measure(cluster):
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    http, body = start(cluster), "value=" + "x" * 100
    node, connections = http.node, connect(http.node, CONNECTIONS)
    for line in ("PUT /v2/keys/k", "PUT /kv/k", "GET /v2/keys/k?quorum=true", "GET /kv/k", "GET /v2/keys/k",
                 "GET /kv/k?stale"):
        before = cpu_seconds(node)
        for _ in range(ROUNDS):
            send(connections, line, body if "PUT" in line else "")
            receive(connections)
        print(f"{line}: {(cpu_seconds(node) - before) * 1e6 / ROUNDS / CONNECTIONS:.1f} µs of CPU")
    resident = float(node.metric("process_resident_memory_bytes"))
    connections = connect(node, WAITS)
    send(connections, f"GET /kv/k?wait={http('GET /kv/k').revision}")
    http.await_watchers(WAITS)
    resident = float(node.metric("process_resident_memory_bytes")) - resident
    began, before = time.monotonic(), cpu_seconds(node)
    http("PUT /kv/k", body)
    receive(connections)
    return (f"{WAITS} waits take {resident / 1e6:.0f} MB, and end {time.monotonic() - began:.2f} s after a change, "
            f"for {cpu_seconds(node) - before:.2f} s of CPU")
