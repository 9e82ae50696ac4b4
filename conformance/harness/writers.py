"""Clients that put keys at a fixed rate. They use plain sockets, because http.client is too slow for that."""

import itertools
import re
import socket
import threading
import time

from .member import Node, encode

COUNT = 32


def put(connection: socket.socket, key: str, value: str) -> None:
    """The value is encoded already. Raises OSError unless the put is acknowledged."""
    body = f'{{"key":"{encode(key)}","value":"{value}"}}'
    connection.sendall(f"POST /v3/kv/put HTTP/1.1\r\nHost: h\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
    response = b""
    while more := connection.recv(4096):
        response += more
        head, _, rest = response.partition(b"\r\n\r\n")
        length = re.search(rb"(?i)content-length: (\d+)", head)
        if rest and not head.startswith(b"HTTP/1.1 200"):
            break
        if rest and length and len(rest) == int(length[1]):
            return
    raise OSError(f"the put has failed: {response!r}")


class Writers:
    """A writer whose request fails moves on to the next member. Each has so many keys, or else a new one every time."""

    def __init__(self, nodes: list[Node], rate: int, value_bytes: int, keys: int | None = None) -> None:
        self.nodes, self.value, self.keys = nodes, encode("v" * value_bytes), keys
        self.is_over, self.began, self.seconds = threading.Event(), time.monotonic(), 0.0
        self.latencies: list[float] = []
        self.acknowledged: set[str] = set()
        self.threads = [threading.Thread(target=self.write, args=[it, COUNT / rate]) for it in range(COUNT)]
        for thread in self.threads:
            thread.start()

    def write(self, number: int, interval: float) -> None:
        counts = itertools.cycle(range(self.keys)) if self.keys else itertools.count()
        due = self.began + interval * number / COUNT
        for node in itertools.islice(itertools.cycle(self.nodes), number, None):
            try:
                with socket.create_connection(("127.0.0.1", node.port), timeout=3) as connection:
                    while not self.is_over.wait(max(0.0, due - time.monotonic())):
                        began, key = time.monotonic(), f"load/{number}/{next(counts)}"
                        put(connection, key, self.value)
                        self.latencies.append(time.monotonic() - began)
                        self.acknowledged.add(key)
                        due = max(due + interval, began - 10)
                return
            except OSError:
                if self.is_over.wait(0.05):
                    return

    def stop(self) -> None:
        self.seconds = self.seconds or time.monotonic() - self.began
        self.is_over.set()
        for thread in self.threads:
            thread.join()

    def __str__(self) -> str:
        return f"{len(self.latencies)} puts at {len(self.latencies) / self.seconds:.0f}/s"
