//! The flags that work, in the order of the help.

use super::Kind::{Bool, Duration, LongDuration, Number, OneOf, Origins, Size, Text, Urls};
use super::{Kind, Support};

const MEMBER: Support = Support::Works("Member");
const CLUSTERING: Support = Support::Works("Clustering");
const BACKUP: Support = Support::Works("Backup");
const IMPORT: Support = Support::Works("Live import from etcd");
const PROXY: Support = Support::Works("Proxy (v2)");
pub(super) const SECURITY: Support = Support::Works("Security");
const PROFILING: Support = Support::Works("Profiling and Monitoring");
const UNSAFE: Support = Support::Works("Unsafe");
const LOGGING: Support = Support::Works("Logging");

/// Heading, name, placeholder, kind, default, help.
#[rustfmt::skip]
pub(super) const WORKING: &[(Support, &str, &str, Kind, &str, &str)] = &[
    (MEMBER, "name", "NAME", Text, "default",
        "Name of this member, as in \
         --initial-cluster."),
    (MEMBER, "config-file", "FILE", Text, "",
        "Read all settings from this YAML file in etcd's format. All \
         other flags and ETCD_* variables are then ignored."),
    (MEMBER, "data-dir", "DIR", Text, "",
        "Data directory. The default is ./NAME.quorra, with the member's --name. If the binary \
         is named etcd and NAME.quorra does not exist, it is NAME.etcd, and NAME.quorra becomes a \
         link to it."),
    (MEMBER, "wal-dir", "DIR", Text, "",
        "Directory for the write-ahead log (WAL), for example on a disk of its own. It must be given \
         at every start. The default is member/wal in the data directory."),
    (MEMBER, "snapshot-count", "ENTRIES", Number, "100000",
        "Number of Raft log entries to keep after a snapshot, so that a lagging follower can \
         catch up without a snapshot transfer. At most 64 MiB of entries are kept. 0 means the \
         default."),
    (MEMBER, "heartbeat-interval", "MS", Number, "100",
        "Time between the leader's heartbeats, in milliseconds."),
    (MEMBER, "election-timeout", "MS", Number, "1000",
        "Time that a follower waits without hearing from the leader before it starts an election, \
         in milliseconds. It must be at least 5 times --heartbeat-interval and at most 50000."),
    (MEMBER, "listen-peer-urls", "URLS", Urls, "http://localhost:2380",
        "URLs on which to listen for other members. Each host must be an IP address or localhost."),
    (MEMBER, "listen-client-urls", "URLS", Urls, "http://localhost:2379",
        "URLs on which to listen for clients. Each host must be an IP address or localhost. If \
         you set this flag, also set --advertise-client-urls."),
    (MEMBER, "listen-client-http-urls", "URLS", Urls, "",
        "Separate URLs on which to listen for HTTP clients. If this is set, --listen-client-urls \
         serves only gRPC."),
    (MEMBER, "socket-reuse-port", "BOOL", Bool, "false",
        "Set SO_REUSEPORT on all TCP listeners, so that a port can be bound while another process \
         still uses it. Never give two members the same address, because connections would be \
         split between them."),
    (MEMBER, "quota-backend-bytes", "BYTES", Number, "0",
        "Maximum size of the v3 data, in bytes. Above it, the NOSPACE alarm is raised and writes \
         that add data are rejected. 0 means 2 GiB, and a negative value means no quota."),
    (MEMBER, "auto-compaction-mode", "MODE", OneOf(&["", "periodic", "revision"]), "periodic",
        "How to interpret --auto-compaction-retention: 'periodic' keeps history for a time, and \
         'revision' keeps a number of revisions."),
    (MEMBER, "auto-compaction-retention", "RETENTION", Text, "0",
        "How much v3 history automatic compaction keeps. Give hours such as 8, a duration such \
         as 30m, or in revision mode a number of revisions. 0 disables it."),
    (MEMBER, "memory-limit", "SIZE", Size, "0",
        "Memory use above which the cluster rejects writes that add data; reads and deletes still work. \
         Give bytes or a size such as 2GiB or 512M (M and MiB count in 1024s, MB in 1000s). 0 \
         means 80% of the memory of the host or cgroup, and a negative number means no limit."),
    (MEMBER, "max-request-bytes", "BYTES", Number, "1572864",
        "Maximum size of a client request, in bytes. A value above 67108864 (64 MiB) is capped at \
         that size, with a warning."),
    (MEMBER, "max-txn-ops", "COUNT", Number, "128",
        "Maximum number of operations in one transaction."),
    (MEMBER, "max-concurrent-streams", "COUNT", Number, "4294967295",
        "Maximum number of concurrent streams on one client connection. 0 and any value above \
         16384 mean 16384."),
    (MEMBER, "grpc-keepalive-min-time", "DURATION", Duration, "5s",
        "Minimum time that a gRPC client must wait between keepalive pings. It is not enforced on \
         TLS connections. 0 means 5m."),
    (MEMBER, "grpc-keepalive-interval", "DURATION", Duration, "2h",
        "Time after which the member pings an idle gRPC client. The minimum is 1s, and 0 means \
         the default."),
    (MEMBER, "grpc-keepalive-timeout", "DURATION", Duration, "20s",
        "Time after which an unanswered gRPC ping closes the connection. 0 means the default."),
    (MEMBER, "watch-progress-notify-interval", "DURATION", Duration, "10m",
        "Time between progress notifications on an idle watch that requested them. The minimum is \
         100ms, and 0 means the default."),
    (MEMBER, "experimental-watch-progress-notify-interval", "DURATION", Duration, "10m",
        "Deprecated name of --watch-progress-notify-interval."),
    (MEMBER, "enable-grpc-gateway", "BOOL", Bool, "true",
        "Also serve the v3 API as JSON over HTTP, under /v3/. The HTTP API needs this too."),
    (MEMBER, "enable-http-api", "BOOL", Bool, "true",
        "Also serve v3 keys under /kv and the service catalog under /services, without base64."),
    (MEMBER, "catalog-prefix", "PREFIX", Text, "/skydns/internal/svc/",
        "Prefix of the service records for /services and the dashboard. Give the same one to \
         'quorractl catalog'."),
    (MEMBER, "ui", "MODE", OneOf(&["read", "edit", "off"]), "read",
        "What the dashboard at /ui/ allows: 'read', 'edit' or 'off'."),
    (MEMBER, "ui-cluster-name", "NAME", Text, "",
        "Name of the cluster in the dashboard's header, such as 'production'. Without it, the \
         header shows the cluster ID."),
    (MEMBER, "ui-services-prefix", "PREFIX", Text, "/skydns/internal/svc/",
        "Prefix of the records that the dashboard's Services view opens with. If it is not given, \
         --catalog-prefix applies."),
    (MEMBER, "pre-vote", "BOOL", Bool, "true",
        "Use Raft's pre-vote phase, so that a member that rejoins after a network partition does \
         not disrupt the leader."),
    (MEMBER, "enable-v2", "BOOL", Bool, "true",
        "Also serve the v2 API. It has its own keys and users, so \
         enabling v3 authentication does not protect it. If the data came from an etcd with v3 \
         authentication and no v2 keys, the v2 API is served only if this flag is given."),
    (CLUSTERING, "initial-advertise-peer-urls", "URLS", Urls, "http://localhost:2380",
        "URLs at which the other members reach this member. They must match this member's entries \
         in --initial-cluster. After the first start, change them with 'quorractl member update'."),
    (CLUSTERING, "feature-gates", "GATES", Text, "",
        "Feature gates, as a list of NAME=true or NAME=false. The flag can be repeated. \
         LeaseCheckpoint preserves the remaining TTL of leases across leader changes. \
         SetMemberLocalAddr connects to peers from the advertised IP address. Both are off by \
         default, and other gates have no effect."),
    (CLUSTERING, "experimental-set-member-localaddr", "BOOL", Bool, "false",
        "Connect to peers from the first advertised IP address that is not loopback. \
         Same as --feature-gates=SetMemberLocalAddr=true."),
    (CLUSTERING, "experimental-enable-lease-checkpoint", "BOOL", Bool, "false",
        "Replicate the remaining TTL of long leases every 5 minutes, so that a new leader does \
         not reset them. Same as --feature-gates=LeaseCheckpoint=true."),
    (CLUSTERING, "experimental-enable-lease-checkpoint-persist", "BOOL", Bool, "false",
        "No effect: lease checkpoints are always stored on \
         disk."),
    (CLUSTERING, "initial-cluster", "MEMBERS", Text, "",
        "Initial members of the cluster, as a list of NAME=PEER-URL. It is used only at the first \
         start. The default is a cluster of this member alone, at --initial-advertise-peer-urls."),
    (CLUSTERING, "initial-cluster-state", "STATE", OneOf(&["new", "existing"]), "new",
        "Use 'new' to bootstrap a cluster, or 'existing' to join a running cluster after \
         'quorractl member add'. It is used only at the first start."),
    (CLUSTERING, "initial-cluster-token", "TOKEN", Text, "etcd-cluster",
        "Token from which the cluster ID and member IDs are derived at bootstrap. Give each \
         cluster its own, so that clusters with the same peer URLs get different IDs."),
    (CLUSTERING, "advertise-client-urls", "URLS", Urls, "http://localhost:2379",
        "URLs at which clients reach this member. They are published in the member list."),
    (CLUSTERING, "discovery", "URL", Text, "",
        "URL of a v2 discovery service, including the token, at which the initial members find \
         each other. Use it instead of --initial-cluster."),
    (CLUSTERING, "discovery-fallback", "ACTION", OneOf(&["exit", "proxy"]), "proxy",
        "What to do if the cluster at the --discovery URL is already full: 'proxy' starts a v2 \
         proxy, and 'exit' exits with an error."),
    (CLUSTERING, "discovery-proxy", "URL", Text, "",
        "HTTP proxy through which to reach the --discovery URL."),
    (CLUSTERING, "discovery-srv", "DOMAIN", Text, "",
        "DNS domain whose SRV records _etcd-server-ssl._tcp and _etcd-server._tcp list the \
         initial members. Use it instead of --initial-cluster."),
    (CLUSTERING, "discovery-srv-name", "SUFFIX", Text, "",
        "Suffix for the SRV records of --discovery-srv, as in _etcd-server-ssl-SUFFIX._tcp. It \
         lets several clusters share one domain."),
    (CLUSTERING, "discovery-token", "TOKEN", Text, "",
        "Token under which the initial members register for v3 discovery. It requires \
         --discovery-endpoints."),
    (CLUSTERING, "discovery-endpoints", "ENDPOINTS", Text, "",
        "Client endpoints of the cluster that provides v3 discovery, as a list of URLs or \
         HOST:PORT. Use it with --discovery-token, instead of --initial-cluster."),
    (CLUSTERING, "discovery-dial-timeout", "DURATION", Duration, "2s",
        "Timeout for connecting to one of the --discovery-endpoints."),
    (CLUSTERING, "discovery-request-timeout", "DURATION", Duration, "5s",
        "Timeout for a request to the --discovery-endpoints."),
    (CLUSTERING, "discovery-user", "USER", Text, "",
        "User with which to authenticate at the --discovery-endpoints, as NAME or NAME:PASSWORD."),
    (CLUSTERING, "discovery-password", "PASSWORD", Text, "",
        "Password for --discovery-user."),
    (CLUSTERING, "discovery-insecure-transport", "BOOL", Bool, "true",
        "Connect without TLS to --discovery-endpoints that have no scheme, unless \
         --discovery-cacert, --discovery-cert or --discovery-key is set."),
    (CLUSTERING, "discovery-insecure-skip-tls-verify", "BOOL", Bool, "false",
        "Do not verify the TLS certificates of the --discovery-endpoints. Use this only for \
         testing."),
    (CLUSTERING, "discovery-cacert", "FILE", Text, "",
        "PEM CA certificates that verify the --discovery-endpoints. The default is \
         the system's CAs."),
    (CLUSTERING, "discovery-cert", "FILE", Text, "",
        "PEM certificate to present to the --discovery-endpoints."),
    (CLUSTERING, "discovery-key", "FILE", Text, "",
        "PEM private key for --discovery-cert."),
    (CLUSTERING, "enable-discovery-service", "BOOL", Bool, "false",
        "Also act as a v2 discovery service: a request to /new?size=N returns a URL for \
         --discovery. It requires --enable-v2."),
    (CLUSTERING, "initial-election-tick-advance", "BOOL", Bool, "true",
        "Shorten the first election timeout after a restart, once a quorum is connected. It has no \
         effect with --pre-vote=false."),
    (CLUSTERING, "strict-reconfig-check", "BOOL", Bool, "true",
        "Reject membership changes that would cause the cluster to lose quorum."),
    (CLUSTERING, "max-learners", "COUNT", Number, "1",
        "Maximum number of learners in the cluster at one time."),
    (CLUSTERING, "auto-promote", "BOOL", Bool, "false",
        "While this member is the leader, promote each learner that has kept up with the log for \
         ten election timeouts."),
    (CLUSTERING, "leader-priority", "NUMBER", Number, "0",
        "Among the voters that reach all running members, the one with the highest number leads."),
    (CLUSTERING, "leader-placement", "BOOL", Bool, "true",
        "Move the leadership to a voter that reaches more members, has a higher priority, or is much \
         closer to a quorum. If any running voter sets it to false, it is off."),
    (CLUSTERING, "bootstrap-requires-all-members", "BOOL", Bool, "false",
        "If the data directory is empty, bootstrap a new cluster only when every other member in \
         --initial-cluster has answered that it holds no data. Until then, wait."),
    (CLUSTERING, "upgrade-finalize-after", "DURATION", Text, "72h",
        "Finalize an upgrade once all members have run the new version for this long, or 'never'. \
         Until then they can return to the previous version. The longest value of any member counts."),
    (CLUSTERING, "rejoin-wiped", "BOOL", Bool, "false",
        "If the data directory is empty and the cluster is running, rejoin it with a new ID: remove \
         this member's old ID, join as a learner, and ask for promotion. A volume that is not \
         mounted looks the same as one that was wiped."),
    (CLUSTERING, "rejoin-password-file", "FILE", Text, "",
        "File with the password of the user root, which --rejoin-wiped needs if authentication is \
         enabled and the members have no peer certificates."),
    (CLUSTERING, "force-new-cluster", "BOOL", Bool, "false",
        "Restart as a one-member cluster with this member's data, removing all other members. Use \
         it for one start only, after quorum is lost for good. It is ignored if a quorum of the other \
         members responds with intact data."),
    (CLUSTERING, "force-new-cluster-on", "NAME", Text, "",
        "Act as with --force-new-cluster if this member has that --name, and has data. This is for \
         members that share their settings, such as the pods of a StatefulSet."),
    (CLUSTERING, "join-history", "ID[@URL]", Text, "",
        "If this member has paused or yielded, move its data aside, and join the history with this ID \
         at this peer URL. On a restored member that waits, confirm that history. The log and \
         'quorractl doctor' print the value."),
    (CLUSTERING, "overrule-history", "ID", Text, "",
        "If this member gives way to the history with this ID, reverse that decision, once."),
    (BACKUP, "backup-to", "URL", Text, "",
        "Back up continuously to file:///DIRECTORY, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or \
         az://CONTAINER/PREFIX. The leader does it, so give every member the same backup flags. A \
         bucket is configured by its provider's usual variables and files."),
    (BACKUP, "backup-allow-plaintext", "BOOL", Bool, "false",
        "Continue without --backup-key-file although the backup has been encrypted so far."),
    (BACKUP, "backup-use-metadata-service", "BOOL", Bool, "false",
        "If no credentials for the bucket are configured, request them from the cloud's metadata \
         service. Instance roles, EKS Pod Identity, GKE Workload Identity and Azure managed \
         identities need this."),
    (BACKUP, "backup-every", "DURATION", LongDuration, "1h",
        "Time between two full backups."),
    (BACKUP, "backup-log-every", "DURATION", LongDuration, "10s",
        "Time between two uploads of the committed log. A disaster loses the writes of about this \
         time."),
    (BACKUP, "backup-keep", "PERIODS", Text, "24h,7d,5w",
        "What to keep: every point of so many hours, and one full backup for each of so many days \
         and weeks. The hours are 24 unless they are given."),
    (BACKUP, "backup-verify-every", "DURATION", LongDuration, "24h",
        "Longest time between two verifications of all kept pieces. A small backup is verified more \
         often."),
    (BACKUP, "backup-spool", "BYTES", Size, "1GiB",
        "Most WAL to keep while the backup target is unreachable. Beyond it the backup gets a gap, \
         and continues with a full backup."),
    (BACKUP, "backup-key-file", "FILE", Text, "",
        "Encrypt the backup with the first key in this file, which 'age-keygen -o FILE' creates. \
         Its public key is enough. Without the private key, the backup cannot be restored."),
    (IMPORT, "import-from", "URLS", Text, "",
        "Client URLs of a running etcd cluster. A new cluster copies its v3 \
         data and follows it, and rejects writes until 'quorractl import finish'. Give every member \
         the same import flags."),
    (IMPORT, "import-cacert", "FILE", Text, "",
        "CA certificates that verify the members of --import-from. The default is the system's CAs."),
    (IMPORT, "import-cert", "FILE", Text, "",
        "Client certificate to present to --import-from."),
    (IMPORT, "import-key", "FILE", Text, "",
        "Private key for --import-cert."),
    (IMPORT, "import-user", "NAME", Text, "root",
        "User to log in as at --import-from. It needs the role root."),
    (IMPORT, "import-password-file", "FILE", Text, "",
        "File with the password of --import-user."),
    (PROXY, "proxy", "MODE", OneOf(&["off", "readonly", "on"]), "off",
        "Run as a v2 proxy for the members in --initial-cluster instead of as a member: 'on' \
         forwards all requests, 'readonly' forwards only GET requests, and 'off' runs a member."),
    (PROXY, "proxy-failure-wait", "MS", Number, "5000",
        "Time for which the v2 proxy avoids an endpoint after it has failed, in milliseconds."),
    (PROXY, "proxy-refresh-interval", "MS", Number, "30000",
        "Time between the v2 proxy's updates of the member list, in milliseconds. The minimum is \
         1."),
    (PROXY, "proxy-dial-timeout", "MS", Number, "1000",
        "Timeout for the v2 proxy to connect to an endpoint, in milliseconds. The minimum is 1."),
    (PROXY, "proxy-write-timeout", "MS", Number, "5000",
        "Time that the v2 proxy waits for an endpoint to accept more of a request, in \
         milliseconds. 0 means no timeout."),
    (PROXY, "proxy-read-timeout", "MS", Number, "0",
        "Time that the v2 proxy waits for more of a response from an endpoint, in milliseconds. \
         It also applies to idle watches. 0 means no timeout."),
    (SECURITY, "cors", "ORIGINS", Origins, "*",
        "Origins from which browsers may send cross-origin requests, or '*' for all. If this flag \
         is not set, all origins may read but none may write. An explicit '*' also allows all \
         origins to write."),
    (SECURITY, "host-whitelist", "HOSTS", Text, "*",
        "Host names that are accepted in the Host header of HTTP requests without TLS, as a \
         defense against DNS rebinding. '*' accepts all."),
    (SECURITY, "cert-file", "FILE", Text, "",
        "PEM certificate that this member presents to clients. An https client \
         URL requires it or --auto-tls."),
    (SECURITY, "key-file", "FILE", Text, "",
        "PEM private key for --cert-file."),
    (SECURITY, "client-cert-auth", "BOOL", Bool, "false",
        "Require clients to present a certificate signed by a CA in --trusted-ca-file. When \
         authentication is enabled, the certificate's common name is the user name."),
    (SECURITY, "http-api-cert-auth", "BOOL", Bool, "false",
        "With --client-cert-auth, take a certificate's common name as the user of a request to /kv \
         or /services that has no Authorization header. All clients of a proxy then have the \
         permissions of the proxy's certificate."),
    (SECURITY, "trusted-ca-file", "FILE", Text, "",
        "PEM CA certificates that verify client certificates. If it is set, every \
         TLS client must present a certificate."),
    (SECURITY, "client-crl-file", "FILE", Text, "",
        "Certificate revocation list for client certificates, in PEM or DER format."),
    (SECURITY, "client-cert-allowed-cn", "NAMES", Text, "",
        "Accept only client certificates that have one of these common names. It cannot be \
         combined with --client-cert-allowed-hostname."),
    (SECURITY, "client-cert-allowed-hostname", "HOSTS", Text, "",
        "Accept only client certificates that are valid for one of these host names or IP \
         addresses."),
    (SECURITY, "client-cert-file", "FILE", Text, "",
        "PEM certificate that etcd's JSON gateway presents to its own member. \
         Quorra presents it only to other members, for --rejoin-wiped."),
    (SECURITY, "client-key-file", "FILE", Text, "",
        "PEM private key for --client-cert-file."),
    (SECURITY, "auto-tls", "BOOL", Bool, "false",
        "Generate a self-signed certificate for https client URLs, unless --cert-file is set."),
    (SECURITY, "peer-cert-file", "FILE", Text, "",
        "PEM certificate that this member presents to other members. An https \
         peer URL requires it or --peer-auto-tls."),
    (SECURITY, "peer-key-file", "FILE", Text, "",
        "PEM private key for --peer-cert-file."),
    (SECURITY, "peer-client-cert-file", "FILE", Text, "",
        "PEM certificate that this member presents when it connects to other \
         members. The default is --peer-cert-file."),
    (SECURITY, "peer-client-key-file", "FILE", Text, "",
        "PEM private key for --peer-client-cert-file."),
    (SECURITY, "peer-client-cert-auth", "BOOL", Bool, "false",
        "Require other members to present a certificate signed by a CA in --peer-trusted-ca-file."),
    (SECURITY, "peer-trusted-ca-file", "FILE", Text, "",
        "PEM CA certificates that verify other members. If it is set, every member \
         that connects over TLS must present a certificate. The default is the system's CAs."),
    (SECURITY, "peer-crl-file", "FILE", Text, "",
        "Certificate revocation list for the certificates of other members, in PEM or DER format."),
    (SECURITY, "peer-cert-allowed-cn", "NAMES", Text, "",
        "Accept only peer certificates that have one of these common names. It cannot be \
         combined with --peer-cert-allowed-hostname."),
    (SECURITY, "peer-cert-allowed-hostname", "HOSTS", Text, "",
        "Accept only peer certificates that are valid for one of these host names or IP \
         addresses."),
    (SECURITY, "peer-skip-client-san-verification", "BOOL", Bool, "false",
        "Accept a peer's certificate even if its subject alternative names do not match the \
         address from which the peer connects."),
    (SECURITY, "experimental-peer-skip-client-san-verification", "BOOL", Bool, "false",
        "Deprecated name of --peer-skip-client-san-verification."),
    (SECURITY, "peer-auto-tls", "BOOL", Bool, "false",
        "Generate a self-signed certificate for https peer URLs, unless --peer-cert-file is set. \
         This encrypts peer traffic but does not verify the other members' certificates."),
    (SECURITY, "peer-secret-file", "FILE", Text, "",
        "File with a secret of 16 bytes to 64 KiB that all members share. A peer that does not \
         have the same secret is rejected."),
    (SECURITY, "self-signed-cert-validity", "YEARS", Number, "1",
        "Validity of the certificates that --auto-tls and --peer-auto-tls generate, in years, \
         from 1 to 1000."),
    (SECURITY, "cipher-suites", "SUITES", Text, "",
        "TLS cipher suites to allow for clients and peers, by their IANA names. The default is \
         all supported suites. Suites with RSA key exchange, CBC, 3DES or RC4 are ignored with a \
         warning. If the list names a TLS 1.3 suite, it restricts TLS 1.3 too."),
    (SECURITY, "tls-min-version", "VERSION", Text, "TLS1.2",
        "Minimum TLS version for clients and peers: TLS1.2 or TLS1.3."),
    (SECURITY, "tls-max-version", "VERSION", Text, "",
        "Maximum TLS version for clients and peers: TLS1.2 or TLS1.3. The default is TLS1.3."),
    (SECURITY, "bcrypt-cost", "COST", Number, "10",
        "Cost factor for hashing passwords with bcrypt, from 4 to 31. Each step doubles the time \
         that hashing takes."),
    (SECURITY, "auth-token", "OPTIONS", Text, "simple",
        "Type of token that v3 clients get when they log in: 'simple', or a JWT with options such \
         as 'jwt,sign-method=RS256,priv-key=FILE,pub-key=FILE,ttl=5m'. An empty value on the \
         command line disables password logins."),
    (SECURITY, "auth-token-ttl", "SECONDS", Number, "300",
        "Time after its last use at which a simple token expires, in seconds. 0 means the \
         default."),
    (PROFILING, "metrics", "LEVEL", Text, "basic",
        "Level of detail of /metrics: 'basic', or 'extensive' to add latency histograms for gRPC \
         requests."),
    (PROFILING, "listen-metrics-urls", "URLS", Urls, "",
        "Additional URLs that serve only metrics and health checks. The client URLs serve them in \
         any case."),
    (PROFILING, "enable-distributed-tracing", "BOOL", Bool, "false",
        "Send traces of v3 requests to the OpenTelemetry collector at \
         --distributed-tracing-address."),
    (PROFILING, "experimental-enable-distributed-tracing", "BOOL", Bool, "false",
        "Deprecated name of --enable-distributed-tracing."),
    (PROFILING, "distributed-tracing-address", "ADDRESS", Text, "localhost:4318",
        "Address at which the OpenTelemetry collector accepts OTLP over HTTP (not gRPC), as \
         HOST:PORT or https://HOST:PORT."),
    (PROFILING, "experimental-distributed-tracing-address", "ADDRESS", Text, "localhost:4318",
        "Deprecated name of --distributed-tracing-address."),
    (PROFILING, "distributed-tracing-service-name", "NAME", Text, "etcd",
        "Service name in traces. Use the same name for all members of a cluster."),
    (PROFILING, "experimental-distributed-tracing-service-name", "NAME", Text, "etcd",
        "Deprecated name of --distributed-tracing-service-name."),
    (PROFILING, "distributed-tracing-instance-id", "ID", Text, "",
        "Service instance ID in traces. Give each member its own."),
    (PROFILING, "experimental-distributed-tracing-instance-id", "ID", Text, "",
        "Deprecated name of --distributed-tracing-instance-id."),
    (PROFILING, "distributed-tracing-sampling-rate", "RATE", Number, "0",
        "Number of untraced requests per million that start a new trace."),
    (PROFILING, "experimental-distributed-tracing-sampling-rate", "RATE", Number, "0",
        "Deprecated name of --distributed-tracing-sampling-rate."),
    (UNSAFE, "unsafe-no-fsync", "BOOL", Bool, "false",
        "Never call fsync. A power failure can then lose acknowledged writes and destroy the \
         cluster. Use this only for testing."),
    (LOGGING, "log-level", "LEVEL", Text, "info",
        "Minimum level of the messages to log: debug, info, warn or error."),
    (LOGGING, "debug", "BOOL", Bool, "false",
        "Same as --log-level=debug."),
    (LOGGING, "log-format", "FORMAT", OneOf(&["", "json", "console"]), "json",
        "Format of log lines: 'json', or 'console' for tab-separated fields."),
    (LOGGING, "log-outputs", "OUTPUTS", Text, "default",
        "Where to write the log, as a list of 'stderr', 'stdout' and file paths. 'default' and \
         'systemd/journal' mean stderr."),
    (LOGGING, "log-output", "OUTPUTS", Text, "default",
        "Deprecated name of --log-outputs."),
    (LOGGING, "warning-unary-request-duration", "DURATION", Duration, "300ms",
        "Log a request that takes this long, with its client and its key range."),
    (LOGGING, "experimental-warning-unary-request-duration", "DURATION", Duration, "300ms",
        "Deprecated name of --warning-unary-request-duration."),
    (LOGGING, "warning-apply-duration", "DURATION", Duration, "100ms",
        "Log a request that spends this long in the v3 store."),
    (LOGGING, "experimental-warning-apply-duration", "DURATION", Duration, "100ms",
        "Deprecated name of --warning-apply-duration."),
    (LOGGING, "audit-log", "PATH", Text, "",
        "Write one line of JSON for each request to this file, or to 'stdout'. 'off' disables it."),
    (LOGGING, "audit-level", "LEVEL", OneOf(&["admin", "writes", "all"]), "writes",
        "What the audit log records. 'admin' is logins, administration, snapshots and denied \
         requests. 'writes' adds changes of keys and leases. 'all' adds reads and watches."),
    (LOGGING, "enable-log-rotation", "BOOL", Bool, "false",
        "Rotate the log file and the audit log as --log-rotation-config-json specifies. \
         --log-outputs must then name exactly one file, or with --audit-log at most one."),
    (LOGGING, "log-rotation-config-json", "JSON", Text,
        r#"{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}"#,
        "Log rotation settings as a JSON object. maxsize is the size in MiB at which the file is \
         rotated. maxage (in days) and maxbackups limit the rotated files that are kept, and 0 \
         means no limit. localtime and compress have no effect."),
];
