// Package integration stands in place of the package of this name in etcd's tests: the same clusters,
// but of the server that ETCD_BINARY names, each member a process of its own.
//
// What only a server inside the tests' own process could do is not here; tests that want it do not
// compile, and are left out by the script beside this folder.
package integration

import (
	"cmp"
	"context"
	cryptotls "crypto/tls"
	"fmt"
	"io"
	"math/rand"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/client/pkg/v3/testutil"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.etcd.io/etcd/client/pkg/v3/types"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/config"
	epb "go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	lockpb "go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3rpc"
	framecfg "go.etcd.io/etcd/tests/v3/framework/config"
	"go.etcd.io/etcd/tests/v3/framework/testutils"
)

const (
	RequestWaitTimeout = 5 * time.Second
	RequestTimeout     = 20 * time.Second

	heartbeat     = framecfg.TickDuration
	ElectionTicks = 10

	patience = 30 * time.Second
)

var (
	TestTLSInfo          = tlsInfo("../fixtures/server", "../fixtures/ca")
	TestTLSInfoIP        = tlsInfo("../fixtures/server-ip", "../fixtures/ca")
	TestTLSInfoExpired   = tlsInfo("./fixtures-expired/server", "./fixtures-expired/ca")
	TestTLSInfoExpiredIP = tlsInfo("./fixtures-expired/server-ip", "./fixtures-expired/ca")

	DefaultTokenJWT = fmt.Sprintf("jwt,pub-key=%s,priv-key=%s,sign-method=RS256,ttl=2s",
		testutils.MustAbsPath("../fixtures/server.crt"), testutils.MustAbsPath("../fixtures/server.key.insecure"))
)

func tlsInfo(own, authority string) transport.TLSInfo {
	return transport.TLSInfo{
		KeyFile:        testutils.MustAbsPath(own + ".key.insecure"),
		CertFile:       testutils.MustAbsPath(own + ".crt"),
		TrustedCAFile:  testutils.MustAbsPath(authority + ".crt"),
		ClientCertAuth: true,
	}
}

// ClusterConfig holds what the tests set. What has no flag is ignored.
type ClusterConfig struct {
	Size      int
	PeerTLS   *transport.TLSInfo
	ClientTLS *transport.TLSInfo
	AuthToken string

	QuotaBackendBytes      int64
	BackendBatchInterval   time.Duration
	MaxTxnOps              uint
	MaxRequestBytes        uint
	SnapshotCount          uint64
	SnapshotCatchUpEntries uint64

	GRPCKeepAliveMinTime        time.Duration
	GRPCKeepAliveInterval       time.Duration
	GRPCKeepAliveTimeout        time.Duration
	GRPCAdditionalServerOptions []grpc.ServerOption
	ClientMaxCallSendMsgSize    int
	ClientMaxCallRecvMsgSize    int

	UseIP     bool
	UseBridge bool
	UseTCP    bool

	EnableLeaseCheckpoint       bool
	LeaseCheckpointInterval     time.Duration
	LeaseCheckpointPersist      bool
	WatchProgressNotifyInterval time.Duration
	MaxLearners                 int
	DisableStrictReconfigCheck  bool
	CorruptCheckTime            time.Duration
	Metrics                     string
}

// Cluster is a cluster whose members are processes.
type Cluster struct {
	Cfg     *ClusterConfig
	Members []*Member

	made int
	mu   sync.Mutex
}

// Member is one process, a client of it, and what stands between it and the others.
type Member struct {
	config.ServerConfig
	Server *Server
	Client *clientv3.Client
	// ServerClient is one inside the server's process in etcd's tests, and like any other here.
	ServerClient *clientv3.Client
	GRPCURL      string
	GRPCBridge   Bridge
	// ClientTLSInfo is what clients of it are made with from now on.
	ClientTLSInfo *transport.TLSInfo
	IsLearner     bool

	KeepDataDirTerminate bool

	home    *Cluster
	cluster *ClusterConfig
	address string
	relay   *relay
	process *exec.Cmd
	gone    chan struct{}
}

// Server answers what the tests ask of the server object.
type Server struct {
	member *Member
	id     types.ID
}

// NewCluster starts a cluster and waits until it serves.
func NewCluster(t testutil.TB, cfg *ClusterConfig) *Cluster {
	t.Helper()
	assertInTestContext(t)
	c := &Cluster{Cfg: cfg}
	for range cfg.Size {
		c.Members = append(c.Members, c.MustNewMember(t))
	}
	peers := types.URLsMap{}
	for _, m := range c.Members {
		peers[m.Name] = m.PeerURLs
	}
	errors := make(chan error)
	for _, m := range c.Members {
		m.InitialPeerURLsMap = peers
		go func() { errors <- m.Launch() }()
	}
	for range c.Members {
		if err := <-errors; err != nil {
			c.Terminate(t)
			t.Fatalf("cannot start a member: %v", err)
		}
	}
	c.waitPublished(t)
	return c
}

// MustNewMember prepares a member with addresses and a data directory of its own.
func (c *Cluster) MustNewMember(t testutil.TB) *Member {
	m := &Member{home: c, cluster: c.Cfg, ClientTLSInfo: c.Cfg.ClientTLS}
	m.Server = &Server{member: m}
	m.Name = fmt.Sprintf("m%d", c.made)
	c.made++
	m.DataDir = filepath.Join(t.TempDir(), "data")
	m.NewCluster = true
	m.TickMs, m.ElectionTicks = uint(heartbeat/time.Millisecond), ElectionTicks
	m.InitialClusterToken = "etcd"
	m.QuotaBackendBytes, m.MaxTxnOps, m.MaxRequestBytes = c.Cfg.QuotaBackendBytes, c.Cfg.MaxTxnOps, c.Cfg.MaxRequestBytes
	m.address = freeAddress(t)
	m.relay = newRelay(t, freeAddress(t), m)
	m.PeerURLs = urls(t, scheme(c.Cfg.PeerTLS), m.relay.listener.Addr().String())
	m.ClientURLs = urls(t, scheme(c.Cfg.ClientTLS), m.address)
	m.GRPCURL = m.ClientURLs[0].String()
	if c.Cfg.UseBridge {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		m.GRPCBridge = newBridge(dialer(m.address), listener)
		m.GRPCURL = scheme(c.Cfg.ClientTLS) + "://" + listener.Addr().String()
	}
	return m
}

func scheme(tls *transport.TLSInfo) string {
	if tls == nil {
		return "http"
	}
	return "https"
}

func urls(t testutil.TB, scheme, address string) types.URLs {
	urls, err := types.NewURLs([]string{scheme + "://" + address})
	if err != nil {
		t.Fatal(err)
	}
	return urls
}

var portsTried atomic.Int32

// freeAddress names no port twice, and none that the system would give to another socket while its member is down.
func freeAddress(t testutil.TB) string {
	const first, count = 13_000, 7_000
	for range count {
		address := fmt.Sprintf("127.0.0.1:%d", first+portsTried.Add(1)%count)
		if listener, err := net.Listen("tcp", address); err == nil {
			listener.Close()
			return address
		}
	}
	t.Fatal("no port is free")
	return ""
}

type dialer string

// Dial never fails, or the bridge would end: a member that is down hangs up.
func (d dialer) Dial() (net.Conn, error) {
	connection, err := net.Dial("tcp", string(d))
	if err != nil {
		connection, _ = net.Pipe()
		connection.Close()
	}
	return connection, nil
}

// arguments are etcd's flags for what the test has set.
func (m *Member) arguments() []string {
	state := "existing"
	if m.NewCluster {
		state = "new"
	}
	c := m.cluster
	arguments := []string{
		"--name=" + m.Name, "--data-dir=" + m.DataDir,
		"--listen-client-urls=" + m.ClientURLs.String(), "--advertise-client-urls=" + m.ClientURLs.String(),
		"--listen-peer-urls=" + scheme(c.PeerTLS) + "://" + m.relay.target,
		"--initial-advertise-peer-urls=" + m.PeerURLs.String(),
		"--initial-cluster=" + m.InitialPeerURLsMap.String(), "--initial-cluster-state=" + state,
		"--initial-cluster-token=" + m.InitialClusterToken, "--bcrypt-cost=4",
		fmt.Sprintf("--heartbeat-interval=%d", m.TickMs),
		fmt.Sprintf("--election-timeout=%d", int(m.TickMs)*m.ElectionTicks),
		fmt.Sprintf("--strict-reconfig-check=%t", !c.DisableStrictReconfigCheck),
	}
	add := func(given bool, flag string, value any) {
		if given {
			arguments = append(arguments, fmt.Sprintf("--%s=%v", flag, value))
		}
	}
	add(c.AuthToken != "", "auth-token", c.AuthToken)
	add(m.QuotaBackendBytes != 0, "quota-backend-bytes", m.QuotaBackendBytes)
	add(m.MaxTxnOps != 0, "max-txn-ops", m.MaxTxnOps)
	add(m.MaxRequestBytes != 0, "max-request-bytes", m.MaxRequestBytes)
	add(c.SnapshotCount != 0, "snapshot-count", c.SnapshotCount)
	add(c.SnapshotCatchUpEntries != 0, "snapshot-catchup-entries", c.SnapshotCatchUpEntries)
	add(c.GRPCKeepAliveMinTime != 0, "grpc-keepalive-min-time", c.GRPCKeepAliveMinTime)
	add(c.GRPCKeepAliveInterval != 0, "grpc-keepalive-interval", c.GRPCKeepAliveInterval)
	add(c.GRPCKeepAliveTimeout != 0, "grpc-keepalive-timeout", c.GRPCKeepAliveTimeout)
	// Some tests set a variable of etcd's package instead of the configuration.
	add(true, "watch-progress-notify-interval", cmp.Or(c.WatchProgressNotifyInterval, v3rpc.GetProgressReportInterval()))
	add(c.MaxLearners != 0, "max-learners", c.MaxLearners)
	add(c.Metrics != "", "metrics", c.Metrics)
	if tls := c.ClientTLS; tls != nil {
		add(tls.MinVersion != 0, "tls-min-version", strings.ReplaceAll(cryptotls.VersionName(tls.MinVersion), " ", ""))
		add(tls.MaxVersion != 0, "tls-max-version", strings.ReplaceAll(cryptotls.VersionName(tls.MaxVersion), " ", ""))
		var suites []string
		for _, suite := range tls.CipherSuites {
			suites = append(suites, cryptotls.CipherSuiteName(suite))
		}
		add(suites != nil, "cipher-suites", strings.Join(suites, ","))
	}
	for prefix, tls := range map[string]*transport.TLSInfo{"": c.ClientTLS, "peer-": c.PeerTLS} {
		if tls != nil {
			add(true, prefix+"cert-file", tls.CertFile)
			add(true, prefix+"key-file", tls.KeyFile)
			add(tls.TrustedCAFile != "", prefix+"trusted-ca-file", tls.TrustedCAFile)
			add(tls.ClientCertAuth, prefix+"client-cert-auth", true)
		}
	}
	return arguments
}

// Launch starts the process, and returns when it serves clients.
func (m *Member) Launch() error {
	log, err := os.OpenFile(m.DataDir+".log", os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	m.process = exec.Command(os.Getenv("ETCD_BINARY"), m.arguments()...)
	m.process.Stdout, m.process.Stderr = log, log
	// Whatever becomes of the tests, nothing of theirs stays behind.
	m.process.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := m.process.Start(); err != nil {
		return err
	}
	process, gone := m.process, make(chan struct{})
	m.gone = gone
	go func() {
		process.Wait()
		close(gone)
	}()
	if m.Client == nil {
		if m.Client, err = m.newClient(m.GRPCURL); err != nil {
			return err
		}
		m.ServerClient = m.Client
	}
	return m.waitServing()
}

func (m *Member) waitServing() error {
	for end := time.Now().Add(patience); time.Now().Before(end); time.Sleep(heartbeat) {
		select {
		case <-m.gone:
			said, _ := os.ReadFile(m.DataDir + ".log")
			return fmt.Errorf("%s has ended:\n%s", m.Name, said)
		default:
		}
		if status := m.status(); status != nil {
			m.Server.id = types.ID(status.Header.MemberId)
			return nil
		}
	}
	return fmt.Errorf("%s does not serve", m.Name)
}

// status asks the member itself, past the bridge; nil without an answer.
func (m *Member) status() *clientv3.StatusResponse {
	client, err := m.newClient(m.ClientURLs[0].String())
	if err != nil {
		return nil
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	status, err := client.Status(ctx, m.ClientURLs[0].String())
	if err != nil {
		return nil
	}
	return status
}

func (m *Member) newClient(endpoint string) (*clientv3.Client, error) {
	cfg := clientv3.Config{
		Endpoints: []string{endpoint}, DialTimeout: 5 * time.Second,
		MaxCallSendMsgSize: m.cluster.ClientMaxCallSendMsgSize,
		MaxCallRecvMsgSize: m.cluster.ClientMaxCallRecvMsgSize,
	}
	if m.ClientTLSInfo != nil {
		tls, err := m.ClientTLSInfo.ClientConfig()
		if err != nil {
			return nil, err
		}
		cfg.TLS = tls
	}
	return newClientV3(cfg)
}

// NewClientV3 makes another client of a member.
func NewClientV3(m *Member) (*clientv3.Client, error) { return m.newClient(m.GRPCURL) }

// Close ends the process as an operator would.
func (m *Member) Close() {
	if m.process == nil {
		return
	}
	m.process.Process.Signal(syscall.SIGTERM)
	select {
	case <-m.gone:
	case <-time.After(patience):
		m.process.Process.Kill()
		<-m.gone
	}
}

func (m *Member) Stop(testutil.TB) { m.Close() }

func (m *Member) Restart(testutil.TB) error { return m.Launch() }

func (m *Member) Terminate(testutil.TB) {
	if m.GRPCBridge != nil {
		m.GRPCBridge.Close()
	}
	if m.ServerClient != nil {
		m.ServerClient.Close()
	}
	m.Close()
	m.relay.close()
}

// Pause parts it from all others; clients are still answered.
func (m *Member) Pause()  { m.InjectPartition(nil, m.others()...) }
func (m *Member) Resume() { m.RecoverPartition(nil, m.others()...) }

func (m *Member) others() []*Member {
	return slices.DeleteFunc(slices.Clone(m.home.Members), func(other *Member) bool { return other == m })
}

func (m *Member) Bridge() Bridge { return m.GRPCBridge }
func (m *Member) ID() types.ID   { return m.Server.id }
func (m *Member) URL() string    { return m.ClientURLs[0].String() }

func (m *Member) WaitStarted(t testutil.TB) {
	if err := m.waitServing(); err != nil {
		t.Fatal(err)
	}
}

func (m *Member) WaitOK(t testutil.TB) {
	m.WaitStarted(t)
	for m.Server.Lead() == 0 {
		time.Sleep(heartbeat)
	}
}

func (m *Member) StopNotify() <-chan struct{} { return m.gone }

func (m *Member) ReadyNotify() <-chan struct{} {
	ready := make(chan struct{})
	go func() {
		if m.waitServing() == nil {
			close(ready)
		}
	}()
	return ready
}

func (s *Server) MemberID() types.ID           { return s.id }
func (s *Server) StopNotify() <-chan struct{}  { return s.member.gone }
func (s *Server) ReadyNotify() <-chan struct{} { return s.member.ReadyNotify() }

func (s *Server) Lead() uint64 {
	if status := s.member.status(); status != nil {
		return status.Leader
	}
	return 0
}

func (s *Server) AppliedIndex() uint64 {
	if status := s.member.status(); status != nil {
		return status.RaftAppliedIndex
	}
	return 0
}

// Metric is the value of the first series that has this name and all these labels.
func (m *Member) Metric(name string, labels ...string) (string, error) {
	answer, err := http.Get(m.URL() + "/metrics")
	if err != nil {
		return "", err
	}
	defer answer.Body.Close()
	body, err := io.ReadAll(answer.Body)
	if err != nil {
		return "", err
	}
next:
	for line := range strings.Lines(string(body)) {
		if !strings.HasPrefix(line, name) {
			continue
		}
		for _, label := range labels {
			if !strings.Contains(line, label) {
				continue next
			}
		}
		return strings.Fields(line)[1], nil
	}
	return "", nil
}

func (m *Member) InjectPartition(_ testutil.TB, others ...*Member) {
	for _, other := range others {
		m.relay.cut(other)
		other.relay.cut(m)
	}
}

func (m *Member) RecoverPartition(_ testutil.TB, others ...*Member) {
	for _, other := range others {
		m.relay.mend(other)
		other.relay.mend(m)
	}
}

func (c *Cluster) Terminate(t testutil.TB) {
	for _, m := range c.Members {
		if m.Client != nil {
			m.Client.Close()
		}
	}
	var done sync.WaitGroup
	for _, m := range c.Members {
		done.Go(func() { m.Terminate(t) })
	}
	done.Wait()
}

func (c *Cluster) TakeClient(i int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.Members[i].Client = nil
}

func (c *Cluster) Client(i int) *clientv3.Client { return c.Members[i].Client }
func (c *Cluster) RandClient() *clientv3.Client {
	return c.Members[rand.Intn(len(c.Members))].Client
}

func (c *Cluster) Endpoints() []string {
	var endpoints []string
	for _, m := range c.Members {
		endpoints = append(endpoints, m.GRPCURL)
	}
	return endpoints
}

func (c *Cluster) ClusterClient(tb testing.TB, opts ...framecfg.ClientOption) (*clientv3.Client, error) {
	cfg := &clientv3.Config{Endpoints: c.Endpoints(), DialTimeout: 5 * time.Second}
	if c.Cfg.ClientTLS != nil {
		tls, err := c.Cfg.ClientTLS.ClientConfig()
		if err != nil {
			return nil, err
		}
		cfg.TLS = tls
	}
	for _, opt := range opts {
		opt(cfg)
	}
	client, err := newClientV3(*cfg)
	if err == nil {
		tb.Cleanup(func() { client.Close() })
	}
	return client, err
}

func WithAuth(name, password string) framecfg.ClientOption {
	return func(c any) { c.(*clientv3.Config).Username, c.(*clientv3.Config).Password = name, password }
}

func (c *Cluster) NewClientV3(i int) (*clientv3.Client, error) {
	return NewClientV3(c.Members[i])
}

func (c *Cluster) WaitLeader(t testing.TB) int { return c.WaitMembersForLeader(t, c.Members) }

// WaitMembersForLeader waits until these members name one of themselves, and tells its place.
func (c *Cluster) WaitMembersForLeader(t testing.TB, members []*Member) int {
	for end := time.Now().Add(patience); time.Now().Before(end); time.Sleep(heartbeat) {
		leaders := map[uint64]bool{}
		for _, m := range members {
			select {
			case <-m.gone:
			default:
				leaders[m.Server.Lead()] = true
			}
		}
		for i, m := range members {
			if len(leaders) == 1 && leaders[uint64(m.ID())] {
				return i
			}
		}
	}
	t.Fatal("no leader")
	return -1
}

func (c *Cluster) WaitNoLeader() { c.WaitMembersNoLeader(c.Members) }

func (c *Cluster) WaitMembersNoLeader(members []*Member) {
	for _, m := range members {
		for m.Server.Lead() != 0 {
			time.Sleep(heartbeat)
		}
	}
}

// waitPublished waits until every member knows where clients find all of them.
func (c *Cluster) waitPublished(t testutil.TB) {
	for _, m := range c.Members {
		m.WaitOK(t)
		if m.IsLearner {
			continue
		}
		for end := time.Now().Add(patience); !m.knows(len(c.Members)); time.Sleep(heartbeat) {
			if time.Now().After(end) {
				t.Fatalf("%s does not know all members", m.Name)
			}
		}
	}
}

func (m *Member) knows(count int) bool {
	client, err := m.newClient(m.URL())
	if err != nil {
		return false
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	list, err := client.MemberList(ctx)
	if err != nil || len(list.Members) != count {
		return false
	}
	for _, member := range list.Members {
		if len(member.ClientURLs) == 0 {
			return false
		}
	}
	return true
}

func (c *Cluster) GetLearnerMembers() ([]*pb.Member, error) {
	list, err := c.Client(0).MemberList(context.Background())
	if err != nil {
		return nil, err
	}
	var learners []*pb.Member
	for _, member := range list.Members {
		if member.IsLearner {
			learners = append(learners, member)
		}
	}
	return learners, nil
}

// AddAndLaunchLearnerMember adds a learner and starts it.
func (c *Cluster) AddAndLaunchLearnerMember(t testutil.TB) {
	m := c.MustNewMember(t)
	added, err := c.Client(0).MemberAddAsLearner(context.Background(), m.PeerURLs.StringSlice())
	if err != nil {
		t.Fatal(err)
	}
	c.InitializeMemberWithResponse(t, m, added)
	if err := m.Launch(); err != nil {
		t.Fatal(err)
	}
	c.waitPublished(t)
}

// InitializeMemberWithResponse makes a member that was added part of this cluster.
func (c *Cluster) InitializeMemberWithResponse(_ testutil.TB, m *Member, added *clientv3.MemberAddResponse) {
	m.IsLearner, m.NewCluster = added.Member.IsLearner, false
	m.InitialPeerURLsMap = types.URLsMap{m.Name: types.MustNewURLs(added.Member.PeerURLs)}
	for _, other := range c.Members {
		m.InitialPeerURLsMap[other.Name] = other.PeerURLs
	}
	c.Members = append(c.Members, m)
}

func makeClients(t testutil.TB, c *Cluster, made *[]*clientv3.Client, choose func() int) func() *clientv3.Client {
	var mu sync.Mutex
	*made = nil
	return func() *clientv3.Client {
		client, err := c.NewClientV3(choose())
		if err != nil {
			t.Fatal(err)
		}
		mu.Lock()
		defer mu.Unlock()
		*made = append(*made, client)
		return client
	}
}

// MakeSingleNodeClients makes clients of the first member.
func MakeSingleNodeClients(t testutil.TB, c *Cluster, made *[]*clientv3.Client) func() *clientv3.Client {
	return makeClients(t, c, made, func() int { return 0 })
}

// MakeMultiNodeClients makes clients of any member.
func MakeMultiNodeClients(t testutil.TB, c *Cluster, made *[]*clientv3.Client) func() *clientv3.Client {
	return makeClients(t, c, made, func() int { return rand.Intn(len(c.Members)) })
}

func CloseClients(t testutil.TB, clients []*clientv3.Client) {
	for _, client := range clients {
		if err := client.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// WaitClientV3 waits until a read succeeds.
func WaitClientV3(t testutil.TB, kv clientv3.KV) {
	for end := time.Now().Add(patience); time.Now().Before(end); time.Sleep(heartbeat) {
		ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
		_, err := kv.Get(ctx, "/")
		cancel()
		if err == nil {
			return
		}
	}
	t.Fatal("no read succeeds")
}

// GRPCAPI holds the plain stubs of a connection.
type GRPCAPI struct {
	Cluster     pb.ClusterClient
	KV          pb.KVClient
	Lease       pb.LeaseClient
	Watch       pb.WatchClient
	Maintenance pb.MaintenanceClient
	Auth        pb.AuthClient
	Lock        lockpb.LockClient
	Election    epb.ElectionClient
}
