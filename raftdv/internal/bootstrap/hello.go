package bootstrap

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"strings"

	"github.com/raftdv/dv/internal/wire"
	"go.etcd.io/etcd/api/v3/version"
	"go.etcd.io/etcd/client/pkg/v3/types"
)

// Path is where members meet, under the raft prefix of the peer URL. A member without
// this transport answers 404 there.
const Path = "/raft/dv"

const (
	helloHeader   = "X-Dv-Hello"
	versionHeader = "X-Dv-Wire"
	upgradeToken  = "raftdv"
	maxHello      = 16 << 10

	// upgradeBody is the body of the request. A server reads ahead on a
	// connection whose request it has whole, and taking the connection over then
	// waits for that read to be interrupted. On connections that set a deadline
	// with each read, as etcd's do, the interruption can be lost, and the
	// upgrade takes as long as the deadline: 5 s. While there is a body that
	// nobody has read, nothing is read ahead.
	upgradeBody = "raftdv\n"
)

// WireMin and WireMax are the versions of the wire protocol spoken here.
const (
	WireMin = wire.VersionMin
	WireMax = wire.VersionMax
)

// hello says who a member is and what it offers. It is JSON: fields that a member does not
// know are skipped, what must not be skipped is a bit of Require.
type hello struct {
	Cluster     uint64  `json:"cluster"`
	From        uint64  `json:"from"`
	To          uint64  `json:"to"`
	Incarnation uint64  `json:"incarnation"`
	Instance    []byte  `json:"instance"` // 128 random bits of this start
	WireMin     int     `json:"wire_min"`
	WireMax     int     `json:"wire_max"`
	Features    Feature `json:"features"`
	Require     Feature `json:"require,omitempty"`
	// Key is an ephemeral P-256 public key.
	Key []byte `json:"key"`
	// Token is the dialler's secret for the member that it dials: whoever has
	// it was reached under that member's peer URL.
	Token []byte `json:"token,omitempty"`
	// Proof shows that the dialler holds the token which the dialled member
	// gave out as ProofFor (an incarnation).
	Proof    []byte `json:"proof,omitempty"`
	ProofFor uint64 `json:"proof_for,omitempty"`
	// Fabrics offered besides the stream, by name.
	Fabrics map[string]Offer `json:"fabrics,omitempty"`
}

// Offer says how to reach udp, shm or verbs.
type Offer struct {
	// Addr: udp: host:port, an empty host is that of the peer URL; shm: path of
	// the socket.
	Addr string `json:"addr"`
	// Wire is the version of udp's datagrams.
	Wire int `json:"wire,omitempty"`
	// Host, User and MaxFrame are shm's: the host's id, the member's user, and
	// the largest frame that it takes.
	Host     string `json:"host,omitempty"`
	User     int    `json:"user,omitempty"`
	MaxFrame int    `json:"max_frame,omitempty"`
}

func (h *hello) encode() string {
	b, err := json.Marshal(h)
	if err != nil {
		panic("bootstrap: hello cannot be encoded: " + err.Error()) // plain fields only
	}
	return base64.StdEncoding.EncodeToString(b)
}

// Why two members do not meet.
var (
	// ErrNotDV: the peer answered like a member without this transport.
	ErrNotDV = errors.New("peer speaks rafthttp only")
	// ErrWireVersion: no common wire version.
	ErrWireVersion = errors.New("no wire version in common")
	// ErrFeature: the peer requires a feature that is not known here.
	ErrFeature = errors.New("peer requires an unknown feature")
	// ErrIdentity: somebody else answers or dials than the membership says.
	ErrIdentity = errors.New("identity does not match the membership")
	// ErrStranger: the peer does not know this member yet.
	ErrStranger = errors.New("failed to find local node")
	// ErrRemoved: the peer says that this member is no longer in the cluster.
	ErrRemoved = errors.New("the member has been permanently removed from the cluster")
	// errConnected: the peer's end of the stream that was lost is open.
	errConnected = errors.New("the peer takes this member for connected")
)

// Foreign reports whether a dial failed since the peer has no transport that this one can talk to.
func Foreign(err error) bool {
	return errors.Is(err, ErrNotDV) || errors.Is(err, ErrWireVersion) || errors.Is(err, ErrFeature)
}

// parseHello checks what does not depend on who is asked; peer and self are
// who the hello must be from and to.
func parseHello(text string, cluster, peer, self types.ID) (*hello, error) {
	if text == "" {
		return nil, fmt.Errorf("%w: no %s header", ErrNotDV, helloHeader)
	}
	if len(text) > maxHello {
		return nil, fmt.Errorf("%w: hello of %d bytes, at most %d", ErrIdentity, len(text), maxHello)
	}
	b, err := base64.StdEncoding.DecodeString(text)
	if err != nil {
		return nil, fmt.Errorf("hello of member %s: %w", peer, err)
	}
	h := new(hello)
	if err := json.Unmarshal(b, h); err != nil {
		return nil, fmt.Errorf("hello of member %s: %w", peer, err)
	}
	switch {
	case h.Cluster != uint64(cluster) || h.From != uint64(peer) || h.To != uint64(self):
		return nil, fmt.Errorf("%w: hello from %x to %x in cluster %x, want from %s to %s in cluster %s",
			ErrIdentity, h.From, h.To, h.Cluster, peer, self, cluster)
	case h.WireMax < WireMin || h.WireMin > WireMax:
		return nil, fmt.Errorf("%w: member %s speaks %d to %d, this one %d to %d: upgrade the older one",
			ErrWireVersion, peer, h.WireMin, h.WireMax, WireMin, WireMax)
	case h.Require&^AllFeatures != 0:
		return nil, fmt.Errorf("%w: member %s requires bits %#x: upgrade this member", ErrFeature, peer, uint64(h.Require&^AllFeatures))
	case h.Incarnation == 0 || len(h.Key) != publicKeyLen || len(h.Instance) != 16:
		return nil, fmt.Errorf("%w: hello of member %s is incomplete", ErrIdentity, peer)
	}
	return h, nil
}

// wireVersion is the version that both ends use.
func (h *hello) wireVersion() int { return min(h.WireMax, WireMax) }

// prove adds the proof for the member whose token this is.
func (h *hello) prove(t issuedToken) {
	h.ProofFor = t.incarnation
	h.Proof = proof(t.token, h.From, h.To, h.Incarnation, t.incarnation, h.Key)
}

// request asks the member under u for a control stream, or for what more says. own are the
// URLs of who asks.
func (h *hello) request(ctx context.Context, u url.URL, own types.URLs, more http.Header) (*http.Request, error) {
	u.Path = Path
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, u.String(), strings.NewReader(upgradeBody))
	if err != nil {
		return nil, fmt.Errorf("peer URL %s: %w", u.Redacted(), err)
	}
	if more.Get(proveHeader) == "" {
		req.Header.Set("Connection", "Upgrade")
		req.Header.Set("Upgrade", upgradeToken)
	}
	req.Header.Set("X-Server-From", types.ID(h.From).String())
	req.Header.Set("X-Server-Version", version.Version)
	req.Header.Set("X-Min-Cluster-Version", version.MinClusterVersion)
	req.Header.Set("X-Etcd-Cluster-ID", types.ID(h.Cluster).String())
	req.Header.Set("X-Raft-To", types.ID(h.To).String())
	req.Header.Set("X-PeerURLs", strings.Join(own.StringSlice(), ","))
	req.Header.Set(helloHeader, h.encode())
	maps.Copy(req.Header, more)
	return req, nil
}
