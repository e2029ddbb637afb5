package cluster

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/raftdv/dv/integration/rig/task"
)

const (
	dialTimeout = 5 * time.Second
	// redialFirst and redialMax bound a client's backoff when it reconnects to a member.
	redialFirst = 50 * time.Millisecond
	redialMax   = 200 * time.Millisecond
	// startTries bounds the attempts of New. It retries with other ports if another process binds
	// one of them before the member does.
	startTries = 3
	// changeTimeout bounds each attempt at a membership change, because a request gets no response
	// if the leader changes.
	changeTimeout = 3 * time.Second
)

// A Cluster is a set of members that were started together.
type Cluster struct {
	cfg     Config
	dir     string
	ownDir  bool
	token   string
	tls     *tlsFiles // for clients
	peerTLS *tlsFiles
	close   sync.Once

	mu      sync.Mutex
	members []*Member
	created int   // number of members created so far, used to name them
	ports   []int // ports to release in Close
	// args and authToken are set by SetArgs and SetAuthToken.
	args      []string
	authToken string
}

// New starts a cluster and returns when every member is ready. The caller must close the cluster.
// If New fails, it leaves no processes or files behind.
func New(ctx context.Context, cfg Config) (*Cluster, error) {
	cfg = cfg.withDefaults()
	if err := cfg.Validate(); err != nil {
		return nil, fmt.Errorf("invalid cluster configuration:\n%w", err)
	}
	warnOfVariablesOnce()

	var err error
	for range startTries {
		var c *Cluster
		if c, err = start(ctx, cfg); err == nil {
			return c, nil
		}
		if !strings.Contains(err.Error(), "address already in use") {
			break
		}
	}
	return nil, err
}

func start(ctx context.Context, cfg Config) (*Cluster, error) {
	c, err := prepare(cfg)
	if err != nil {
		return nil, err
	}
	if err := c.startAll(ctx); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// prepare allocates the directories, ports and certificates of a cluster without starting it.
func prepare(cfg Config) (_ *Cluster, err error) {
	c := &Cluster{cfg: cfg, dir: cfg.Dir, args: cfg.Args, token: fmt.Sprintf("dv-%08x", rand.Uint32())}
	defer func() {
		if err != nil {
			c.Close()
		}
	}()

	if c.dir == "" {
		c.dir, err = os.MkdirTemp("", "raftdv-cluster-")
		if err != nil {
			return nil, err
		}
		c.ownDir = true
	}

	if cfg.TLS || cfg.PeerTLS {
		c.peerTLS, err = makeTLS(filepath.Join(c.dir, "tls"))
		if err != nil {
			return nil, err
		}
	}
	if cfg.TLS {
		c.tls = c.peerTLS
	}

	for range cfg.Size {
		if _, err := c.addMember("new"); err != nil {
			return nil, err
		}
	}
	return c, nil
}

func (c *Cluster) addMember(state string) (*Member, error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	name := fmt.Sprintf("m%d", c.created+1)
	dir := filepath.Join(c.dir, name)
	var place Placement
	if c.cfg.Placement != nil {
		var err error
		if place, err = c.cfg.Placement(c.created, dir); err != nil {
			return nil, fmt.Errorf("choose the host and command for member %s: %w", name, err)
		}
	}
	if c.cfg.PeerTLS && place.Host == "" {
		place.Host = fmt.Sprintf("127.0.0.%d", firstOwnAddress+c.created)
	}

	listeners := []*tlsFiles{c.tls, c.peerTLS}
	if c.cfg.SplitHTTP {
		listeners = append(listeners, c.tls)
	}
	var urls [3]string
	for i, tls := range listeners {
		p, err := FreePort()
		if err != nil {
			return nil, err
		}
		c.ports = append(c.ports, p)
		urls[i] = fmt.Sprintf("%s://%s:%d", tls.scheme(), place.host(), p)
	}
	if place.Socket != "" {
		urls[0] = "unix://" + place.Socket
	}

	certs := c.peerTLS
	if certs != nil && place.Host != "" {
		var err error
		if certs, err = issue(certs.issuer, filepath.Join(c.dir, "tls", name), net.ParseIP(place.Host)); err != nil {
			return nil, fmt.Errorf("issue certificate for %s: %w", name, err)
		}
	}

	c.created++
	m := &Member{
		Name:      name,
		Dir:       dir,
		ClientURL: urls[0],
		PeerURL:   urls[1],
		httpURL:   urls[2],
		cluster:   c,
		place:     place,
		tls:       certs,
		binary:    cmp.Or(place.Binary, c.cfg.Binary),
		state:     state,
	}
	c.members = append(c.members, m)
	return m, nil
}

// Add adds a new member to the running cluster and waits until the member is ready.
func (c *Cluster) Add(ctx context.Context) (*Member, error) {
	m, err := c.register(ctx, clientv3.Cluster.MemberAdd)
	if err != nil {
		return nil, err
	}
	return m, m.Restart(ctx)
}

// AddLearner adds a learner to the running cluster and starts it. It does not wait until the learner
// is ready, because a learner serves no linearizable reads.
func (c *Cluster) AddLearner(ctx context.Context) (*Member, error) {
	m, err := c.register(ctx, clientv3.Cluster.MemberAddAsLearner)
	if err != nil {
		return nil, err
	}
	return m, m.Start()
}

// An addMethod is the method of the client that adds a voter or a learner.
type addMethod func(clientv3.Cluster, context.Context, []string) (*clientv3.MemberAddResponse, error)

// register adds a new member to the cluster's configuration without starting it.
func (c *Cluster) register(ctx context.Context, add addMethod) (*Member, error) {
	m, err := c.addMember("existing")
	if err != nil {
		return nil, err
	}

	change := func(ctx context.Context, cli *clientv3.Client, now []*etcdserverpb.Member) error {
		if slices.ContainsFunc(now, m.is) {
			return nil
		}
		_, err := add(cli, ctx, []string{m.PeerURL})
		return err
	}
	if err := c.reconfigure(ctx, c.without(m), change); err != nil {
		c.forget(m)
		return nil, fmt.Errorf("add member %s to the cluster: %w", m.Name, err)
	}
	return m, nil
}

// Remove removes m from the cluster, stops it and deletes its directory.
func (c *Cluster) Remove(ctx context.Context, m *Member) error {
	if err := c.Leave(ctx, m); err != nil {
		return err
	}
	return os.RemoveAll(m.Dir)
}

// Leave is like Remove but keeps the member's directory.
func (c *Cluster) Leave(ctx context.Context, m *Member) error {
	if !slices.Contains(c.Members(), m) {
		return fmt.Errorf("remove %s: not a member of the cluster", m.Name)
	}

	if err := c.RemoveURL(ctx, m.PeerURL); err != nil {
		return fmt.Errorf("remove member %s from the cluster: %w", m.Name, err)
	}

	m.KillSidecar()
	m.Stop()
	c.forget(m)
	return nil
}

// RemoveURL removes the member with a peer URL from the cluster's configuration, if that has one.
func (c *Cluster) RemoveURL(ctx context.Context, peerURL string) error {
	change := func(ctx context.Context, cli *clientv3.Client, now []*etcdserverpb.Member) error {
		i := slices.IndexFunc(now, (&Member{PeerURL: peerURL}).is)
		if i < 0 {
			return nil
		}
		_, err := cli.MemberRemove(ctx, now[i].ID)
		return err
	}

	// Use the other members, because the removed one may exit before it responds.
	others := slices.DeleteFunc(c.Members(), func(m *Member) bool { return m.PeerURL == peerURL })
	return c.reconfigure(ctx, others, change)
}

func (m *Member) is(listed *etcdserverpb.Member) bool {
	return slices.Contains(listed.PeerURLs, m.PeerURL)
}

// reconfigure retries change through the given members until it succeeds or StartTimeout expires.
// Retries are needed because etcd rejects changes until its members have been connected for a few
// seconds. An attempt that timed out may still have taken effect, so change receives the current
// member list.
func (c *Cluster) reconfigure(
	ctx context.Context,
	through []*Member,
	change func(context.Context, *clientv3.Client, []*etcdserverpb.Member) error,
) error {
	cli, err := c.Client(through...)
	if err != nil {
		return err
	}
	defer cli.Close()

	ctx, cancel := context.WithTimeout(ctx, c.cfg.StartTimeout)
	defer cancel()
	return task.Retry(ctx, probeEvery, func() error {
		ctx, cancel := context.WithTimeout(ctx, changeTimeout)
		defer cancel()

		list, err := cli.MemberList(ctx)
		if err != nil {
			return err
		}
		return change(ctx, cli, list.Members)
	})
}

func (c *Cluster) forget(m *Member) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.members = slices.DeleteFunc(c.members, func(o *Member) bool { return o == m })
}

func (c *Cluster) startAll(ctx context.Context) error {
	for _, m := range c.Members() {
		if err := m.Start(); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, c.cfg.StartTimeout)
	defer cancel()
	return task.Each(c.Members(), func(m *Member) error { return m.WaitReady(ctx) })
}

func (c *Cluster) initialCluster() string {
	var parts []string
	for _, m := range c.Members() {
		parts = append(parts, m.Name+"="+m.PeerURL)
	}
	return strings.Join(parts, ",")
}

// Bootstrap returns the values of --initial-cluster and --initial-cluster-token for the present members.
func (c *Cluster) Bootstrap() (initialCluster, token string) { return c.initialCluster(), c.token }

// SetArgs replaces Config.Args for the processes that are started from now on.
func (c *Cluster) SetArgs(args []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.args = args
}

func (c *Cluster) extraArgs() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.args
}

// SetAuthToken makes all clients that are created from now on authenticate with token.
func (c *Cluster) SetAuthToken(token string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.authToken = token
}

// Dir returns the directory that contains all files of the cluster.
func (c *Cluster) Dir() string { return c.dir }

// Members returns the members, oldest first.
func (c *Cluster) Members() []*Member {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.members)
}

// without returns all members except m.
func (c *Cluster) without(m *Member) []*Member {
	return slices.DeleteFunc(c.Members(), func(o *Member) bool { return o == m })
}

// Endpoints returns the client URLs of all members.
func (c *Cluster) Endpoints() []string {
	var urls []string
	for _, m := range c.Members() {
		urls = append(urls, m.ClientURL)
	}
	return urls
}

// Flags returns the flags that etcdctl and raftdv need to reach the cluster. The keys are flag
// names without leading dashes.
func (c *Cluster) Flags() map[string]string {
	flags := map[string]string{"endpoints": strings.Join(c.Endpoints(), ",")}
	maps.Copy(flags, c.tls.flags())
	return flags
}

// Client returns a client for the given members, or for all members if none are given. The caller
// must close it.
func (c *Cluster) Client(members ...*Member) (*clientv3.Client, error) {
	if len(members) == 0 {
		members = c.Members()
	}
	var urls []string
	for _, m := range members {
		urls = append(urls, m.ClientURL)
	}

	tls, err := c.tls.client()
	if err != nil {
		return nil, err
	}

	c.mu.Lock()
	token := c.authToken
	c.mu.Unlock()

	again := backoff.DefaultConfig
	again.BaseDelay = redialFirst
	again.MaxDelay = redialMax
	options := []grpc.DialOption{
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: again, MinConnectTimeout: dialTimeout}),
	}
	if c.cfg.Dial != nil {
		options = append(options, grpc.WithContextDialer(c.cfg.Dial))
	}

	return clientv3.New(clientv3.Config{
		Endpoints:   urls,
		TLS:         tls,
		Token:       token,
		DialTimeout: dialTimeout,
		Logger:      zap.NewNop(),
		DialOptions: options,
	})
}

// Leader waits until a member reports itself as the leader, and returns that member.
func (c *Cluster) Leader(ctx context.Context) (*Member, error) {
	for {
		for _, m := range c.Members() {
			if m.Pid() != 0 && leads(ctx, m) {
				return m, nil
			}
		}
		if !task.Sleep(ctx, probeEvery) {
			return nil, fmt.Errorf("wait for a leader: %w", context.Cause(ctx))
		}
	}
}

// MoveLeader transfers leadership to m, like "etcdctl move-leader". It does nothing if m is the leader already.
func (c *Cluster) MoveLeader(ctx context.Context, m *Member) error {
	leader, err := c.Leader(ctx)
	if err != nil || leader == m {
		return err
	}
	status, err := m.Status(ctx)
	if err != nil {
		return err
	}

	cli, err := leader.Client()
	if err != nil {
		return err
	}
	defer cli.Close()
	_, err = cli.MoveLeader(ctx, status.Header.MemberId)
	return err
}

func leads(ctx context.Context, m *Member) bool {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	st, err := m.Status(ctx)
	return err == nil && st.Leader != 0 && st.Leader == st.Header.MemberId
}

// Close kills all members and removes the files that the cluster created. It is idempotent.
func (c *Cluster) Close() {
	c.close.Do(func() {
		_ = task.Each(c.Members(), func(m *Member) error {
			m.KillSidecar()
			m.Kill()
			return nil
		})
		for _, p := range c.ports {
			releasePort(p)
		}

		if c.ownDir {
			os.RemoveAll(c.dir)
			return
		}
		for _, m := range c.Members() {
			os.RemoveAll(m.Dir)
		}
		os.RemoveAll(filepath.Join(c.dir, "tls"))
	})
}
