"""Ports of loopback for servers under test, which stay theirs while they are down.

They lie below those that systems give to outgoing connections, and below those of the Rust tests. Programs that run
side by side keep out of each other's way by a name in Linux's abstract sockets, which goes with its process.
"""
import contextlib
import random
import socket

PORTS = range(13_000, 20_000)
_claims: list[socket.socket] = []


def free_ports(count: int) -> list[int]:
    """So many neighbouring ports."""
    while True:
        first = random.SystemRandom().choice(PORTS[:-count])
        ports = list(range(first, first + count))
        with contextlib.suppress(OSError):
            for port in ports:
                _claims.append(socket.socket(socket.AF_UNIX))
                _claims[-1].bind(f"\0quorra-port-{port}")
                with socket.socket() as probe:
                    probe.bind(("127.0.0.1", port))
            return ports
