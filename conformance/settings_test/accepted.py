"""The accepted differences between etcd and Quorra. Each ID is a row of docs/configuration-differences.md."""

import re
from dataclasses import dataclass

from .cases import NEWEST, Case, Version
from .observe import Outcome


@dataclass(frozen=True)
class Rule:
    """Accepts a difference in the fields that match `fields`, if all other patterns match too.

    `title` is searched in the title of the case, and `etcd_log` and `quorra_log` in the logs. `values` is matched
    against the two values of the field, as in "fails -> serves", with etcd's first.
    """

    id: str
    fields: str
    values: str = ".*"
    title: str = ""
    etcd_log: str = ""
    quorra_log: str = ""
    versions: tuple[Version, Version] = ((3, 4), NEWEST)


def only_quorra_starts(name: str, etcd_log: str, title: str = "") -> Rule:
    return Rule(name, "state", "fails -> serves", title, etcd_log=etcd_log)


def only_etcd_starts(name: str, quorra_log: str, title: str = "") -> Rule:
    return Rule(name, "state", "serves -> fails", title, quorra_log=quorra_log)


ONLY_3_4 = ((3, 4), (3, 4))
IDENTITY = "cluster ID|member ID"

RULES = [
    # Both start, with different settings.
    Rule("default-data-dir", "data-dir", r"(.*)\.etcd -> \1\.quorra"),
    Rule("default-v2", "v2 API", "False -> True", quorra_log='^(?![\\s\\S]*"enable-v2":false)'),
    Rule("old-defaults", "pre-vote", "False -> True", title="^(?!.*pre-vote=(false|0))", versions=ONLY_3_4),
    Rule("old-defaults", "gateway", "False -> True", title="^file(?!.*enable-grpc-gateway)", versions=ONLY_3_4),
    Rule("old-defaults", "auto-compaction", "None -> .*periodic.*", title="^file", versions=((3, 4), (3, 5))),
    # etcd logs 0 before it replaces it by its default.
    Rule("default-snapshot-count", "snapshot-count", "(0|10000) -> 100000"),
    Rule("stream-limit", "max-concurrent-streams", "(0|4294967295) -> 16384"),
    Rule("stream-limit", "max-concurrent-streams", r"\d+ -> 16384", quorra_log="capped at 16384"),
    Rule("request-limit", "max-request-bytes", r"\d+ -> 67108864", quorra_log="capped at 67108864"),
    Rule("election-timeout", "election-timeout", title="heartbeat-interval=(0x|020|1_5)|election-timeout=(105|0o200)"),
    Rule("huge-numbers", "snapshot-count", f"{2**64 - 1} -> {2**63 - 1}"),
    Rule("huge-numbers", r"transaction of \d+", "False -> True", title=f"max-txn-ops={2**64 - 1}"),
    Rule("negative-retention", "auto-compaction", ".*-3600.* -> None", quorra_log="is negative"),
    only_quorra_starts("negative-retention", "panic", title="retention=-1h"),
    Rule("empty-name", "name|member name", ".* -> .*default.*", title=r"--name=( |$)"),
    only_quorra_starts("empty-name", 'find local name \\\\"\\\\"'),
    Rule("url-form", f".*-urls|member .*URLs|{IDENTITY}", title=r"\?a=b|user@|unix:/?\w"),
    Rule("host-whitelist", "host-whitelist|allows .*", title=r"host-whitelist=( |$|\S*, )"),
    Rule("cipher-suites", "TLS 1.2 AES128-SHA", "True -> False"),
    Rule("top-level-keys", "port can be shared", "False -> True", quorra_log="at the top level"),
    Rule("merge-order", "name|member name", title=r"\{name: two\}\\n<<"),
    Rule("other-versions", "lease checkpoints", "0 -> 1", title="experimental-enable-lease-checkpoint=true"),
    Rule("other-versions", "port can be shared", "False -> True", title="Reuse-Port: true", versions=ONLY_3_4),
    # Only etcd starts.
    only_etcd_starts("cipher-lists", "names no supported suite|unexpected TLS cipher suite .TLS_RSA_WITH_RC4"),
    only_etcd_starts("unknown-tls-key", "Ignoring it could weaken TLS"),
    only_etcd_starts("invalid-security-value", "invalid value", title="experimental-peer-skip-client-san-verification"),
    only_etcd_starts("v2v3", "--experimental-enable-v2v3=.* is not supported"),
    only_etcd_starts("top-level-keys", "error verifying flags", title="^file: --discovery-(token|endpoints|insecure)"),
    only_etcd_starts("file-size", "is larger than 1048576 bytes"),
    # Only Quorra starts. Older versions refuse much that 3.7 accepts, so only 3.7 checks this direction.
    Rule("other-versions", "state", "fails -> serves", versions=((3, 4), (3, 6))),
    only_quorra_starts("other-versions", "flag provided but not defined|v2 proxy is deprecated|-v2-deprecation"),
    only_quorra_starts("other-versions", "invalid value .* for ETCD_V2_DEPRECATION|unrecognized feature gate"),
    only_quorra_starts("yaml-types", "cannot unmarshal|invalid peer-transport-security"),
    only_quorra_starts("default-initial-cluster", "--initial-cluster has .*localhost:2380 but missing from"),
    only_quorra_starts("default-initial-cluster", "but missing from .*localhost:2380"),
    only_quorra_starts("empty-values", "", title=r"--(initial-cluster|auto-compaction-mode|cors|log-outputs)=( -|$)"),
    only_quorra_starts("empty-values", "conflicting environment variable", title="'ETCD_NAME': ''"),
    only_quorra_starts("lenient-lists", "", title=r"initial-cluster= one|cipher-suites=\S*, |default,default"),
    only_quorra_starts("lenient-lists", "address already in use", title=r"urls=(\S+),\1"),
    only_quorra_starts("lenient-values", "", title=r"interval=\+20|=4294967296|=http://:|cors=http://a.example( |$)"),
    only_quorra_starts("lenient-values", "parse error", title=r"=-1$"),
    only_quorra_starts("lenient-values", "check-time must be >0"),
    only_quorra_starts("lenient-values", "find local name", title="discovery-srv-name"),
    only_quorra_starts("lenient-values", "failed to publish", title="max-request-bytes=(0|1|0x20)$"),
    only_quorra_starts("lenient-values", "is not a valid flag", title="'--config', 'etcd.yml'"),
]

# Differences that the responses and the logged settings of a single member do not show.
NOT_OBSERVABLE = {
    "no-effect",
    "tracing",
    "log-rotation",
    "cors-writes",
    "tls13-suites",
    "empty-auth-token",
    "subcommands",
}

IDS = {rule.id for rule in RULES} | NOT_OBSERVABLE


def applies(rule: Rule, version: Version) -> bool:
    return rule.versions[0] <= version <= rule.versions[1]


def observable(version: Version) -> set[str]:
    return {rule.id for rule in RULES if applies(rule, version)}


def explain(case: Case, version: Version, etcd: Outcome, quorra: Outcome) -> tuple[set[str], list[str]]:
    """The IDs of the accepted differences between two outcomes, and the fields whose difference is not accepted."""
    rules = [
        rule
        for rule in RULES
        if applies(rule, version)
        and re.search(rule.title, case.title)
        and re.search(rule.etcd_log, etcd.log)
        and re.search(rule.quorra_log, quorra.log)
    ]
    ids, unexplained = set(), []
    # A field that only one server reports depends on one that both report, such as "state" or "gateway", or is not
    # logged by this version of etcd.
    for field in sorted(etcd.fields.keys() & quorra.fields.keys()):
        if etcd.fields[field] != quorra.fields[field]:
            values = f"{etcd.fields[field]} -> {quorra.fields[field]}"
            found = [it.id for it in rules if re.fullmatch(it.fields, field) and re.fullmatch(it.values, values)]
            ids.update(found[:1])
            unexplained += [] if found else [field]
    return ids, unexplained
