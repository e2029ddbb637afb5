package existing

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/namespace"

	"github.com/raftdv/dv/integration/rig/timeline"
	"github.com/raftdv/dv/internal/base/printable"
	"github.com/raftdv/dv/internal/ops/adminclient"
)

const (
	// Root is the prefix below which each Cluster gets its own.
	Root = "raftdv-lab/"
	// prefixLetters is the number of random letters in a Cluster's prefix, each of which has five bits.
	prefixLetters = 10

	// requestTimeout bounds each request that this package sends.
	requestTimeout = 5 * time.Second
	// maxRedialDelay replaces gRPC's two minutes, which would hide a member's recovery.
	maxRedialDelay = 500 * time.Millisecond
	// pingInterval is how long a connection may be silent before it is tested, so that one to a host without
	// power is replaced. It is the least that gRPC allows.
	pingInterval = 10 * time.Second
)

// The values of Server.Kind.
const (
	DV    = "dv"
	Stock = "stock"
)

// Mixed is the kind of a cluster that has both kinds of member.
const Mixed = "mixed"

// Config selects a cluster.
type Config struct {
	// Access has the endpoints and the credentials. Each endpoint must lead to a different voter.
	Access adminclient.Config
	// Shared allows a cluster that has keys outside of Root, or whose keys the user may not list.
	Shared bool
}

// Validate checks the endpoints and the credentials without connecting.
func (c Config) Validate() error {
	admin, err := adminclient.New(c.Access)
	if err == nil {
		admin.Close()
	}
	return err
}

// A Server describes the member at an endpoint. Its name and version are escaped for terminals.
type Server struct {
	Name     string `json:"name"`
	Endpoint string `json:"endpoint"`
	// Kind is DV or Stock. A member with --dv-mode=off counts as Stock.
	Kind    string `json:"kind"`
	Version string `json:"version"`
}

// A Member is a server and a connection to it.
type Member struct {
	Server
	// Client adds Cluster.Prefix to all keys, and records the leases that it grants.
	Client *clientv3.Client

	id       uint64
	peerURLs []string
	allKeys  clientv3.KV // has no prefix
}

// A Cluster is a running cluster. Its methods other than Control and Close are safe for concurrent use.
type Cluster struct {
	// Members has an element for each endpoint, in their order. Members that are named m1, m2 and so on have
	// that order instead, as in a timeline.
	Members []*Member
	// Voters is the number of the cluster's voters, including those without an endpoint.
	Voters int
	Prefix string

	admin   *adminclient.Client
	leases  leaseLog
	control *Control // nil unless faults are planned
}

// Open connects to all endpoints and writes no key. It fails unless they lead to different voters of one
// cluster, which has no alarm, has room, and holds no other keys. The caller must call Close unless Open fails.
func Open(ctx context.Context, cfg Config) (*Cluster, error) {
	admin, err := adminclient.New(cfg.Access)
	if err != nil {
		return nil, err
	}

	c := &Cluster{Prefix: Root + strings.ToLower(rand.Text()[:prefixLetters]) + "/", admin: admin}
	if err := c.open(ctx, cfg.Shared); err != nil {
		c.disconnect()
		return nil, err
	}
	return c, nil
}

func (c *Cluster) open(ctx context.Context, shared bool) error {
	for _, endpoint := range c.admin.Endpoints {
		if err := c.connect(ctx, endpoint); err != nil {
			return fmt.Errorf("use %s: %w", endpoint, err)
		}
	}

	if err := c.nameMembers(ctx); err != nil {
		return err
	}
	hasOtherName := func(m *Member) bool {
		_, err := timeline.ParseMember(m.Name, len(c.Members))
		return err != nil
	}
	if !slices.ContainsFunc(c.Members, hasOtherName) {
		slices.SortFunc(c.Members, func(a, b *Member) int { return strings.Compare(a.Name, b.Name) })
	}

	if !shared {
		if err := c.checkNoOtherKeys(ctx); err != nil {
			return err
		}
	}
	return c.checkPermission(ctx)
}

// connect adds the member at an endpoint.
func (c *Cluster) connect(ctx context.Context, endpoint string) error {
	kind, err := kindOf(ctx, c.admin, endpoint)
	if err != nil {
		return err
	}
	client, err := newClient(ctx, c.admin, endpoint)
	if err != nil {
		return err
	}

	m := &Member{Server: Server{Endpoint: endpoint, Kind: kind}, Client: client, allKeys: client.KV}
	client.KV = namespace.NewKV(client.KV, c.Prefix)
	client.Watcher = namespace.NewWatcher(client.Watcher, c.Prefix)
	client.Lease = loggedLease{Lease: client.Lease, log: &c.leases}
	c.Members = append(c.Members, m)

	st, err := m.status(ctx)
	switch {
	case err != nil:
		return fmt.Errorf("get the status, which some versions of etcd show only to root: %w", err)
	case strings.HasPrefix(st.Version, "3.4.") || strings.HasPrefix(st.Version, "3.5."):
		return fmt.Errorf("etcd %s does not report its quota: upgrade it to 3.6 or later", st.Version)
	case st.IsLearner:
		return errors.New("the member is a learner, which serves no writes: remove it from --endpoints")
	case len(st.Errors) > 0:
		return fmt.Errorf("the member reports %q: repair the cluster first", st.Errors)
	}

	m.id = st.Header.MemberId
	m.Version = printable.Line(st.Version)
	return checkRoom(st, 0)
}

// kindOf returns DV if the endpoint serves the admin API. Unlike clientv3, it reports the cause of a failure
// to connect, so it is the first request.
func kindOf(ctx context.Context, admin *adminclient.Client, endpoint string) (string, error) {
	_, _, err := admin.AdminStatus(ctx, endpoint)
	switch status.Code(err) {
	case codes.OK:
		return DV, nil
	case codes.Unimplemented:
		return Stock, nil
	case codes.Unauthenticated:
		return "", adminclient.ErrUnauthorized
	}
	return "", adminclient.WithHint(err)
}

func newClient(ctx context.Context, admin *adminclient.Client, endpoint string) (*clientv3.Client, error) {
	user := &login{admin: admin, endpoint: endpoint}
	if err := user.renew(ctx); err != nil {
		return nil, err
	}

	redial := backoff.DefaultConfig
	redial.BaseDelay = maxRedialDelay
	redial.MaxDelay = maxRedialDelay
	connect := grpc.ConnectParams{Backoff: redial, MinConnectTimeout: requestTimeout}

	cfg := clientv3.Config{
		Endpoints:            []string{endpoint},
		DialTimeout:          requestTimeout,
		DialKeepAliveTime:    pingInterval,
		DialKeepAliveTimeout: requestTimeout,
		DialOptions:          append(user.dialOptions(), grpc.WithConnectParams(connect)),
		Logger:               zap.NewNop(),
	}
	if strings.HasPrefix(endpoint, "https:") {
		cfg.TLS = admin.TLSConfig()
	}
	return clientv3.New(cfg)
}

func (m *Member) status(ctx context.Context) (*etcdserverpb.StatusResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	// The client's own method Status would open a connection for each call.
	maintenance := etcdserverpb.NewMaintenanceClient(m.Client.ActiveConnection())
	return maintenance.Status(ctx, new(etcdserverpb.StatusRequest))
}

// nameMembers finds each member in the member list of the first one.
func (c *Cluster) nameMembers(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	first := c.Members[0]
	list, err := first.Client.MemberList(ctx)
	if err != nil {
		return fmt.Errorf("list the members at %s: %w: check that the cluster has a quorum", first.Endpoint, err)
	}

	byID := map[uint64]*etcdserverpb.Member{}
	for _, listed := range list.Members {
		byID[listed.ID] = listed
		if !listed.IsLearner {
			c.Voters++
		}
	}

	for i, m := range c.Members {
		listed, isListed := byID[m.id]
		if !isListed {
			return fmt.Errorf("%s and %s belong to different clusters: correct --endpoints", first.Endpoint, m.Endpoint)
		}

		earlier := c.Members[:i]
		if j := slices.IndexFunc(earlier, func(o *Member) bool { return o.id == m.id }); j >= 0 {
			return fmt.Errorf("%s and %s lead to the same member: list one URL of each member, and no load balancer",
				earlier[j].Endpoint, m.Endpoint)
		}

		m.peerURLs = listed.PeerURLs

		// etcd does not require names to differ, but histories do.
		name := printable.Line(listed.Name)
		isTaken := slices.ContainsFunc(earlier, func(o *Member) bool { return o.Name == name })
		if isTaken {
			name = ""
		}
		m.Name = cmp.Or(name, m.Endpoint)
	}
	return nil
}

// checkNoOtherKeys fails if there is a key outside of Root. Keys below Root are those of another run.
func (c *Cluster) checkNoOtherKeys(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	const firstKey, noEnd = "\x00", "\x00"
	count := func(from, to string) clientv3.Op {
		return clientv3.OpGet(from, clientv3.WithRange(to), clientv3.WithCountOnly())
	}
	before := count(firstKey, Root)
	after := count(clientv3.GetPrefixRangeEnd(Root), noEnd)

	const advice = "pass --shared if its users can bear the additional load"
	resp, err := c.Members[0].allKeys.Txn(ctx).Then(before, after).Commit()
	if err != nil {
		return fmt.Errorf("check that the cluster holds no other keys: %w: %s", err, advice)
	}

	var others int64
	for _, part := range resp.Responses {
		others += part.GetResponseRange().GetCount()
	}
	if others > 0 {
		return fmt.Errorf("the cluster holds other keys (%d), so it may be in use: %s", others, advice)
	}
	return nil
}

// checkPermission fails unless the user may list and delete the keys below Prefix, as Close will.
func (c *Cluster) checkPermission(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	list := clientv3.OpGet(c.Prefix, clientv3.WithPrefix())
	remove := clientv3.OpDelete(c.Prefix, clientv3.WithPrefix())
	if _, err := c.Members[0].allKeys.Txn(ctx).Then(list, remove).Commit(); err != nil {
		return fmt.Errorf("access the keys below %s: %w: the user must be allowed to read and write them", Root, err)
	}
	return nil
}

func (c *Cluster) disconnect() {
	c.admin.Close()
	for _, m := range c.Members {
		m.Client.Close()
	}
}
