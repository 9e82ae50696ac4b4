"""What the conformance programs share: members, clusters, ports, waiting, released binaries and writers."""

from .cluster import Cluster, await_equal_hashes, print_logs, quorractl, set_initial_cluster, supervised
from .member import Json, Node, SingleMember, decode, encode
from .ports import free_ports
from .releases import ROOT, TARGET, build
from .waiting import FAILURES, wait_for
from .writers import Writers

__all__ = [
    "FAILURES", "ROOT", "TARGET", "Cluster", "Json", "Node", "SingleMember", "Writers", "await_equal_hashes", "build",
    "decode", "encode", "free_ports", "print_logs", "quorractl", "set_initial_cluster", "supervised", "wait_for",
]
