"""Generates the flags, variables and config files that both servers are started with."""

import codecs
import json
import random
import re
import subprocess
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path

Settings = dict[str, str]
Version = tuple[int, int]

NEWEST: Version = (3, 7)
CLIENT, PEER = "http://127.0.0.1:2379", "http://127.0.0.1:2380"
MODERN_SUITE = "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"
# Short timeouts elect a leader quickly. etcd 3.4 logs its settings only through zap.
BASE = {"name": "one", "data-dir": "data", "heartbeat-interval": "10", "election-timeout": "100", "logger": "zap"}


@dataclass(frozen=True)
class Case:
    """One way to start a server. The title shows everything that differs from BASE."""

    title: str
    arguments: list[str] = field(default_factory=list)
    variables: Settings = field(default_factory=dict)
    config: bytes | None = None


@dataclass(frozen=True)
class Etcd:
    """The etcd under test, and the flags that its help lists."""

    path: Path
    version: Version
    flags: list[str]

    @staticmethod
    def inspect(path: Path) -> Etcd:
        def output(flag: str) -> str:
            return subprocess.run([path, flag], capture_output=True, text=True, check=True, env={}).stdout

        major, minor = re.findall(r"\d+", output("--version"))[:2]
        flags = set(re.findall(r"^ +--([a-z0-9-]+)", output("--help"), re.MULTILINE))
        return Etcd(path, (int(major), int(minor)), sorted(flags - {"config-file", "version"}))

    def is_comparable(self, settings: Settings) -> bool:
        """Older versions are not compared on settings that they lack: Quorra follows the versions that have them."""
        return self.version >= NEWEST or all(name in self.flags for name in settings)


# Values for one setting at a time, valid and invalid.
VALUES = {
    "name": ["default", "a b", "ü", "-a", "7", "1.10", "yes", ""],
    "data-dir": ["", "a/b/c", "data/", "a b"],
    "wal-dir": ["wal"],
    "heartbeat-interval": ["0x10", "020", "1_5", "+20", "21", "0", "-1", "10ms", ""],
    "election-timeout": ["50", "49", "105", "50001", "0o200"],
    "snapshot-count": ["0", "1", "18446744073709551615", "-1", "1e3"],
    "quota-backend-bytes": ["0", "-1", "8589934592", "0x40000000", "8e9", "2GiB", "9223372036854775807"],
    "max-request-bytes": ["1024", "10485760", "104857600", "2147483648", "-1"],
    "max-txn-ops": ["0", "2", "20000", "18446744073709551615"],
    "max-concurrent-streams": ["0", "100", "20000", "4294967296"],
    "max-learners": ["0", "5", "-1"],
    "auto-compaction-retention": ["1", "30m", "1.5h", "0s", "-1h", "-1", "1d", "0.5", ""],
    "auto-compaction-mode": ["revision", "Periodic", ""],
    "pre-vote": ["false", "T", "0", "yes", ""],
    "force-new-cluster": ["true"],
    "enable-grpc-gateway": ["false"],
    "socket-reuse-port": ["true", "0"],
    "socket-reuse-address": ["true"],
    "initial-cluster-token": ["t", "", "010"],
    "initial-cluster-state": ["new", "New", "existing", ""],
    "initial-cluster": [
        "one=http://localhost:2380,",
        "one=HTTP://localhost:2380",
        f"one={PEER}",
        "one= http://localhost:2380",
        " one=http://localhost:2380",
        "default=http://localhost:2380",
        "http://localhost:2380",
        "",
    ],
    "listen-peer-urls": [
        "HTTP://127.0.0.1:2380",
        f"{PEER}, http://127.0.0.1:2390",
        f"{PEER},{PEER}",
        f"{PEER},",
        f"{PEER}/",
        "http://0.0.0.0:2380",
        "http://[::]:2380",
        "http://:2380",
        "http://127.0.0.1:",
        "http://127.0.0.1:99999",
        "http://example.invalid:2380",
        "unix://peer.sock:0",
        "127.0.0.1:2380",
        "",
    ],
    "listen-client-urls": [CLIENT],
    "initial-advertise-peer-urls": [PEER, "Http://localhost:2380", f"{PEER}?a=b", "unix:/peer.sock", ""],
    "advertise-client-urls": [
        "http://b.invalid:1,http://a.invalid:1",
        "HTTPS://Host.invalid:1",
        "http://user@a.invalid:1",
        "http://a.invalid:237900",
        "http://a.invalid",
        "http://:2379",
        "unix:///client.sock",
        "",
    ],
    "listen-metrics-urls": ["http://127.0.0.1:2381", "https://127.0.0.1:2381", ""],
    "listen-client-http-urls": ["http://127.0.0.1:12379", ""],
    "cors": ["*", "http://a.example:80", "HTTP://a.example:80,http://b.example:1", "http://a.example", "a", ""],
    "host-whitelist": ["*", "127.0.0.1", "127.0.0.1,", "127.0.0.1, a.example", ""],
    "feature-gates": ["LeaseCheckpoint=true", "AllAlpha=true,", "LeaseCheckpointPersist=true", "Unknown=true", "A", ""],
    "metrics": ["extensive", "all", ""],
    "bcrypt-cost": ["4", "0", "32"],
    "auth-token": ["simple", "simple,ttl=5m", "jwt", "other", ""],
    "auth-token-ttl": ["0", "9223372036854775807"],
    "self-signed-cert-validity": ["0", "100000"],
    "tls-min-version": ["TLS1.3", "TLS1.1", ""],
    "cert-file": ["absent.pem"],
    "trusted-ca-file": ["absent.pem"],
    "client-cert-file": ["absent.pem"],
    "peer-trusted-ca-file": ["absent.pem"],
    "peer-client-cert-file": ["absent.pem"],
    "log-level": ["debug", "WARN", "warning", "fatal", "trace", ""],
    "log-format": ["console", "text", ""],
    "log-outputs": ["stdout", "stderr,a.log", "default,default", "default,a.log", "absent/a.log", ""],
    "log-rotation-config-json": ["not json", ""],
    "backend-bbolt-freelist-type": ["array", "hashmap"],
    "v2-deprecation": ["write-only", "write-only,gone", "not-yet", "other"],
    "watch-progress-notify-interval": ["0", "5s", "5000000000"],
    "grpc-keepalive-interval": ["0", "-1s", "2562047h"],
    "discovery-fallback": ["exit", "proxy", "other"],
    # etcd 3.7 has none of the following, or ignores their values.
    "snapshot": ["backup.db"],
    "config": ["etcd.yml"],
    "debug": ["true", "yes please"],
    "enable-v2": ["true", "false", "maybe"],
    "proxy": ["off", "http://proxy.invalid:3128"],
    "proxy-refresh-interval": ["0", "-1", "30s"],
    "experimental-initial-corrupt-check": ["true", "maybe"],
    "experimental-enable-lease-checkpoint": ["true"],
    "experimental-enable-lease-checkpoint-persist": ["true"],
    "experimental-peer-skip-client-san-verification": ["maybe"],
    "experimental-enable-v2v3": ["/v2"],
    "memory-limit": ["2GiB", "80%"],
    "ui": ["off", "true"],
}

SECURE = "https://127.0.0.1:2379"
TLS = {"listen-client-urls": SECURE, "advertise-client-urls": SECURE, "auto-tls": "true"}
ROTATION = {"enable-log-rotation": "true", "log-outputs": "a.log"}

# Settings that mean something only together.
GROUPS: list[Settings] = [
    {},
    {"name": "", "initial-cluster": "=http://localhost:2380"},
    {"name": "default", "initial-advertise-peer-urls": PEER},
    {"listen-client-urls": "HTTP://127.0.0.1:2379", "advertise-client-urls": CLIENT},
    {"listen-client-urls": "http://0.0.0.0:2379", "advertise-client-urls": "http://localhost:2379"},
    # etcd's gateway cannot reach a relative socket path, and picks one of the listeners at random.
    {"listen-client-urls": f"{CLIENT},unix:a.sock", "advertise-client-urls": CLIENT, "enable-grpc-gateway": "false"},
    {"listen-client-urls": "", "advertise-client-urls": ""},
    {"listen-peer-urls": "http://0.0.0.0:2380", "initial-advertise-peer-urls": "http://localhost:2380"},
    {"listen-peer-urls": f"http://0.0.0.0:2380,{PEER}", "socket-reuse-port": "true"},
    {"discovery": "http://127.0.0.1:1/token", "initial-cluster": "one=http://localhost:2380"},
    *({"auto-compaction-mode": "revision", "auto-compaction-retention": it} for it in ["1000", "30m", "x"]),
    *({"auto-compaction-mode": it, "auto-compaction-retention": "1"} for it in ["periodic", ""]),
    {"peer-cert-allowed-cn": "a", "peer-cert-allowed-hostname": "b"},
    *({"enable-distributed-tracing": "true", "distributed-tracing-address": it} for it in ["127.0.0.1", ""]),
    *({**ROTATION, "log-rotation-config-json": it} for it in ['{"compress": true, "MaxSize": 1, "x": 1}', "{"]),
    {**ROTATION, "log-outputs": "stderr,stdout"},
    TLS,
    {**TLS, "tls-max-version": "TLS1.2"},
    {**TLS, "tls-min-version": "TLS1.3"},
    {**TLS, "tls-min-version": "TLS1.3", "cipher-suites": MODERN_SUITE},
    {**TLS, "cipher-suites": f"{MODERN_SUITE},TLS_RSA_WITH_AES_256_GCM_SHA384,TLS_RSA_WITH_3DES_EDE_CBC_SHA"},
    {**TLS, "cipher-suites": f"{MODERN_SUITE},TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA"},
    {**TLS, "cipher-suites": f"{MODERN_SUITE}, TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305,"},
    {**TLS, "cipher-suites": f"{MODERN_SUITE},AES256-SHA"},
    {"cipher-suites": "TLS_RSA_WITH_AES_128_GCM_SHA256"},
    {"cipher-suites": "TLS_RSA_WITH_AES_128_GCM_SHA256", "tls-max-version": "TLS1.2"},
    {"cipher-suites": "TLS_RSA_WITH_RC4_128_SHA"},
]

# Values that are tried on any flag in etcd's help.
ANY_VALUES = ["", "0", "1", "-1", "true", "1s", "0x20", "x"]

# Arguments that follow those of BASE, and variables.
COMMAND_LINES: list[tuple[list[str], Settings]] = [
    (["-name", "two", "--pre-vote", "--"], {}),
    (["--name=two", "--name=three"], {}),
    (["--pre-vote", "false"], {}),
    (["--name"], {}),
    (["--Name=two"], {}),
    (["--version=false"], {}),
    (["--cluster-active-size", "--name=two", "-v"], {}),
    (["--config", "etcd.yml"], {}),
    (["--listen-peer-urls=http://127.0.0.1:2390", "--listen-peer-urls="], {}),
    (["--feature-gates=LeaseCheckpoint=true", "--feature-gates=InitialCorruptCheck=true"], {}),
    ([], {"ETCD_NAME": "two"}),
    ([], {"ETCD_NAME": ""}),
    ([], {"ETCD_VERSION": "3.5.0", "ETCD_PORT": "tcp://10.0.0.1:2379", "ETCD_OTHER": "\udcff", "etcd_cors": "x"}),
]

# YAML that follows the keys of BASE.
FILE_ENDINGS = [
    "---\n",
    "...\n",
    "---\nname: two\n",
    "---\n[\n",
    "name: two\n",
    "name:\n",
    "NAME: two\n",
    "name: 7\nauto-compaction-retention: 1\n",
    "Snapshot-Count: 5\n",
    "snapshot-count: x\nsnapshot-count: 5\n",
    "snapshot_count: 5\nunknown: {a: [1, 2]}\n1: 2\nconfig-file: other.yml\n",
    "x: &count 5\nsnapshot-count: *count\n",
    "x: &more {snapshot-count: 5}\n<<: *more\n",
    "x: &more {name: two}\n<<: *more\n",
    "snapshot-count: 5.0\nmax-txn-ops: 0b11\npre-vote: OFF\n",
    "snapshot-count: '5'\n",
    "snapshot-count:\t5\t# tabs\n",
    "\tsnapshot-count: 5\n",
    "snapshot-count:5\n",
    "initial-cluster-token: !!str 010\n",
    "initial-cluster-token: 12e3456\n",
    "initial-cluster-token: 2024-01-02\n",
    "initial-cluster-token: 'a'# comment\n",
    "initial-cluster: >\n  one=http://localhost:2380\n",
    f'advertise-client-urls: "{CLIENT},\n  http://a.invalid:1"\n',
    f'advertise-client-urls: "{CLIENT},\nhttp://a.invalid:1"\n',
    f"advertise-client-urls: [{CLIENT}]\n",
    "log-outputs: [\nstdout\n]\ncipher-suites: []\n",
    "log-outputs: stdout\n",
    "client-transport-security:\n  ca-file:\n  peer-client-cert-auth: false\n  skip-client-san-verification: true\n",
    "client-transport-security:\n  ca-file: ca.pem\n",
    "peer-transport-security:\n",
    "peer-transport-security: none\n",
    "socket-options: {reuse-port: true}\nsocket-options: {reuse-address: true}\n",
    "Socket-Options: {Reuse-Port: true, other: 1}\n",
    "socket-reuse-port: true\n",
    "#" * (1 << 20) + "\n",
]

# The ways in which editors and other programs save a whole file.
FILE_FORMS: dict[str, Callable[[str], bytes]] = {
    "CRLF": lambda text: text.replace("\n", "\r\n").encode(),
    "CR": lambda text: text.replace("\n", "\r").encode(),
    "UTF-8 BOM": lambda text: text.encode("utf-8-sig"),
    "UTF-16LE BOM": lambda text: codecs.BOM_UTF16_LE + text.replace("\n", "\r\n").encode("utf-16-le"),
    "UTF-16BE BOM": lambda text: codecs.BOM_UTF16_BE + text.encode("utf-16-be"),
    "UTF-16 without BOM": lambda text: text.encode("utf-16-le"),
    "Latin-1": lambda text: text.encode("latin-1"),
    "no final newline": lambda text: text.rstrip().encode(),
    "trailing blanks": lambda text: text.replace("\n", " \t\n").encode(),
    "indented": lambda text: re.sub(r"(?m)^", "  ", text).encode(),
    "YAML directive": lambda text: f"%YAML 1.1\n---\n{text}".encode(),
}

LISTS = {"log-outputs", "cipher-suites", "peer-cert-allowed-cn", "peer-cert-allowed-hostname"}
STRINGS = {"name", "initial-cluster-token", "auto-compaction-retention"}
NESTED_KEYS = {
    r"socket-(.*)": r"socket-options.\1",
    r"peer-cert-(allowed-.*)": r"peer-transport-security.\1",
    r"peer-(.*-file|auto-tls|client-cert-auth|skip-.*)": r"peer-transport-security.\1",
    r"((?:client-)?(?:cert|key)-file|trusted-ca-file|auto-tls|client-cert-auth)": r"client-transport-security.\1",
}


def yaml_of(settings: Settings) -> str:
    """The settings as a config file, with numbers, booleans and most single words unquoted."""
    sections: dict[str, list[str]] = {"": []}
    for name, value in settings.items():
        paths = [found.expand(path) for flag, path in NESTED_KEYS.items() if (found := re.fullmatch(flag, name))]
        section, _, key = (paths[0] if paths else name).rpartition(".")
        if name in LISTS:
            value = json.dumps(value.split(",") if value else [])
        elif name in STRINGS or not re.fullmatch(r"[-+]?[\w.]+", value):
            value = json.dumps(value)
        sections.setdefault(section, []).append(f"{key}: {value}\n")
    top = "".join(sections.pop(""))
    return top + "".join(f"{name}:\n  " + "  ".join(lines) for name, lines in sections.items())


def flags_of(settings: Settings) -> list[str]:
    return [f"--{name}={value}" for name, value in settings.items()]


def spellings(settings: Settings) -> list[Case]:
    """The same settings as flags, as variables and as a config file."""
    title, merged = " ".join(flags_of(settings)), BASE | settings
    variables = {"ETCD_" + name.upper().replace("-", "_"): value for name, value in merged.items()}
    return [
        Case(f"flags: {title}", arguments=flags_of(merged)),
        Case(f"variables: {title}", variables=variables),
        Case(f"file: {title}", config=yaml_of(merged).encode()),
    ]


def generate(etcd: Etcd, generator: random.Random, random_count: int) -> Iterator[Case]:
    """All fixed cases, then random ones: half combine fixed cases, and half try any value on any flag."""
    fixed = [{name: value} for name, values in VALUES.items() for value in values] + GROUPS
    fixed = [settings for settings in fixed if etcd.is_comparable(settings)]
    for settings in fixed:
        yield from spellings(settings)
    for arguments, variables in COMMAND_LINES:
        yield Case(f"command line: {arguments} {variables}", flags_of(BASE) + arguments, variables)
    for ending in FILE_ENDINGS:
        yield Case(f"file ending: {ending[:120]!r}", config=(yaml_of(BASE) + ending).encode())
    for name, save in FILE_FORMS.items():
        yield Case(f"file form: {name}", config=save("# Zürich\n" + yaml_of(BASE)))
    as_json = {name: int(value) if value.isdigit() else value for name, value in BASE.items()}
    yield Case("file form: JSON with tabs", config=json.dumps(as_json, indent="\t").encode())
    yield Case("file beside flags", ["--name=two"], {"ETCD_PRE_VOTE": "x"}, yaml_of(BASE).encode())
    for count in range(random_count):
        if count % 2:
            settings = {name: value for part in generator.sample(fixed, 2) for name, value in part.items()}
        else:
            settings = {generator.choice(etcd.flags): generator.choice(ANY_VALUES)}
        yield generator.choice(spellings(settings))
