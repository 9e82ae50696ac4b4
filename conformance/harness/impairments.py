"""Faults that leave a member's client port open. They need root, `nft` and `strace`."""

import ctypes
import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

from .cluster import Cluster
from .member import Node

CLONE_NEWNET = 0x40000000


def enter_network_namespace() -> bool:
    """Moves this process into a namespace that has only loopback. False if a tool or the permission is missing."""
    if not all(map(shutil.which, ("ip", "nft", "strace"))) or ctypes.CDLL(None).unshare(CLONE_NEWNET) != 0:
        return False
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    return True


def peer_port(node: Node) -> int:
    return int(node.peer_url.rpartition(":")[2])


class ImpairableCluster(Cluster):
    """Use it only after `enter_network_namespace`. A member's peer port is also its group, which marks its packets."""

    def launch(self, node: Node, *flags: str) -> None:
        own = os.getgid()
        os.setgid(peer_port(node))
        try:
            super().launch(node, *flags)
        finally:
            os.setgid(own)

    @contextmanager
    def cut_off(self, node: Node) -> Iterator[None]:
        """Drops the packets between a member and its peers."""
        port, all_ports = peer_port(node), ", ".join(str(peer_port(it)) for it in self.nodes)
        rules = f"tcp dport {port} drop; meta skgid {port} tcp dport {{ {all_ports} }} drop;"
        table = f"table ip quorra {{ chain out {{ type filter hook output priority 0; {rules} }}; }}\n"
        subprocess.run(["nft", "-f", "-"], input=table, text=True, check=True)
        try:
            yield
        finally:
            subprocess.run(["nft", "delete table ip quorra"], check=True)

    @contextmanager
    def hung_disk(self, node: Node) -> Iterator[None]:
        """Keeps a member's syncs from returning."""
        assert node.process
        with subprocess.Popen(["strace", "-qq", "-f", "-o", os.devnull, "-p", str(node.process.pid),
                               "--trace=fsync,fdatasync", "--inject=fsync,fdatasync:delay_enter=600s"]) as tracer:
            try:
                yield
                assert tracer.poll() is None, "strace could not attach"
            finally:
                tracer.kill()
