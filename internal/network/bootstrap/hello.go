package bootstrap

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/netip"
	"net/url"
	"strconv"
	"strings"

	"github.com/raftdv/dv/fabric"
)

// Path is the path of the handshake endpoint under a peer URL. A server without a mesh responds with
// 404.
const Path = "/raft/dv"

// These headers identify the two ends of a request. Their names and Path are part of the wire format,
// and follow etcd's so that proxies and logs treat the request like the others at its peer URLs.
const (
	clusterHeader = "X-Etcd-Cluster-ID"
	fromHeader    = "X-Server-From"
	toHeader      = "X-Raft-To"
	urlsHeader    = "X-PeerURLs"
)

// formatID formats a member or cluster ID for a header.
func formatID(id uint64) string { return strconv.FormatUint(id, 16) }

// parseID parses a member ID from a header.
func parseID(text string) (fabric.MemberID, error) {
	id, err := strconv.ParseUint(text, 16, 64)
	return fabric.MemberID(id), err
}

const (
	helloHeader   = "X-Dv-Hello"
	versionHeader = "X-Dv-Wire"
	upgradeToken  = "raftdv"
	maxHello      = 16 << 10
	instanceLen   = 16

	// upgradeBody is the body of an upgrade request, and exists to work around a race. Once
	// net/http has read a whole request, it starts a background read, which Hijack must interrupt.
	// On connections that set a deadline for every read, the interruption can be
	// lost, and the upgrade then stalls until the 5 s deadline. The background read does not start
	// while the body is unread.
	upgradeBody = "raftdv\n"
)

// WireMin and WireMax are the oldest and newest supported wire protocol versions.
const (
	WireMin = 3
	WireMax = 3
)

// A hello is the handshake message, which identifies a member and lists its capabilities. It is
// encoded as JSON, and receivers ignore unknown fields. An extension that must not be ignored sets
// a bit in Require.
type hello struct {
	Cluster     uint64 `json:"cluster"`
	From        uint64 `json:"from"`
	To          uint64 `json:"to"`
	Incarnation uint64 `json:"incarnation"`
	Instance    []byte `json:"instance"` // 128 random bits, chosen at process start
	WireMin     int    `json:"wire_min"`
	WireMax     int    `json:"wire_max"`
	Protocol    string `json:"protocol,omitempty"`
	Features    uint64 `json:"features"`
	Require     uint64 `json:"require,omitempty"`
	// Key is an ephemeral P-256 public key.
	Key []byte `json:"key"`
	// Token is the dialer's secret for the dialed member. Knowing the token proves ownership of
	// that member's peer URL.
	Token []byte `json:"token,omitempty"`
	// Proof is an HMAC that authenticates the dialer. Its key is the token that the dialed member
	// issued, and ProofFor is the incarnation that issued it.
	Proof    []byte `json:"proof,omitempty"`
	ProofFor uint64 `json:"proof_for,omitempty"`
	// Fabrics lists the offered fabrics other than stream, by name.
	Fabrics map[string]Offer `json:"fabrics,omitempty"`
}

// An Offer describes how to reach a member over udp, shm or verbs.
type Offer struct {
	// Addr is host:port for udp and verbs, where an empty host means the host of the peer URL. For
	// shm it is the path of the socket.
	Addr string `json:"addr"`
	// Bound is the address of the udp socket, unless that is a wildcard. Listeners holds the addresses
	// of the member's peer listeners. A peer that reaches the member at one of those sends to Bound.
	Bound     netip.Addr   `json:"bound,omitzero"`
	Listeners []netip.Addr `json:"listeners,omitempty"`
	// Wire is the version of the udp datagram format.
	Wire int `json:"wire,omitempty"`
	// Host, User and MaxFrame apply to shm. They are the host's ID, the member's user ID, and the
	// size of the largest frame that the member accepts.
	Host     string `json:"host,omitempty"`
	User     int    `json:"user,omitempty"`
	MaxFrame int    `json:"max_frame,omitempty"`
}

func (h *hello) encode() string {
	b, err := json.Marshal(h)
	if err != nil {
		// unreachable, because hello has only plain fields
		panic("bootstrap: cannot encode the handshake message: " + err.Error())
	}
	return base64.StdEncoding.EncodeToString(b)
}

// Errors of the handshake.
var (
	// ErrNoMesh means that the server at the peer's URL does not run a mesh.
	ErrNoMesh = errors.New("peer does not run the raftdv transport")
	// ErrWireVersion means that the two members have no wire version in common.
	ErrWireVersion = errors.New("no wire version in common")
	// ErrFeature means that the peer requires a feature that this member has not enabled.
	ErrFeature = errors.New("peer requires an unknown feature")
	// ErrProtocol means that the peer runs another kind of program on its mesh.
	ErrProtocol = errors.New("the members run different protocols")
	// ErrIdentity means that the remote member is not the one that the cluster membership lists.
	ErrIdentity = errors.New("identity does not match the membership")
	// ErrClusterID means that the peer belongs to another cluster. The dialer recognizes it by its
	// text, as it does ErrWireVersion and ErrFeature.
	ErrClusterID = errors.New("cluster ID mismatch")
	// ErrUnknownMember means that the peer does not know this member yet.
	ErrUnknownMember = errors.New("failed to find local node")
	// ErrRemoved means that the peer reports that this member was removed from the cluster.
	ErrRemoved = errors.New("the member has been permanently removed from the cluster")
	// errConnected means that the peer rejected a dial because it has not yet noticed that the
	// previous connection from this member is broken.
	errConnected = errors.New("the peer considers this member already connected")
)

// Incompatible reports whether a dial failed because the peer runs no compatible mesh.
func Incompatible(err error) bool {
	return errors.Is(err, ErrNoMesh) || errors.Is(err, ErrWireVersion) || errors.Is(err, ErrFeature)
}

// parseHello decodes and validates a hello, which must be from peer to the local member.
// It does not check the proof.
func (cfg *Config) parseHello(text string, peer fabric.MemberID) (*hello, error) {
	if text == "" {
		return nil, fmt.Errorf("%w: no %s header", ErrNoMesh, helloHeader)
	}
	if len(text) > maxHello {
		return nil, fmt.Errorf("%w: the handshake message has %d bytes, the limit is %d",
			ErrIdentity, len(text), maxHello)
	}

	b, err := base64.StdEncoding.DecodeString(text)
	if err != nil {
		return nil, fmt.Errorf("invalid handshake message from member %s: %w", peer, err)
	}
	h := new(hello)
	if err := json.Unmarshal(b, h); err != nil {
		return nil, fmt.Errorf("invalid handshake message from member %s: %w", peer, err)
	}

	if err := cfg.checkHello(h, peer); err != nil {
		return nil, err
	}
	return h, nil
}

// checkHello returns an error unless h is a complete hello from peer, with whom this member can talk.
func (cfg *Config) checkHello(h *hello, peer fabric.MemberID) error {
	if h.Cluster != cfg.Cluster || h.From != uint64(peer) || h.To != uint64(cfg.ID) {
		return fmt.Errorf("%w: the handshake message is from %s to %s in cluster %x, want from %s to %s in cluster %x",
			ErrIdentity, fabric.MemberID(h.From), fabric.MemberID(h.To), h.Cluster, peer, cfg.ID, cfg.Cluster)
	}

	bothNamed := h.Protocol != "" && cfg.Protocol != ""
	if bothNamed && h.Protocol != cfg.Protocol {
		return fmt.Errorf("%w: member %s runs %.64q, member %s runs %q: give each cluster its own URLs and ID",
			ErrProtocol, peer, h.Protocol, cfg.ID, cfg.Protocol)
	}

	if h.WireMax < WireMin || h.WireMin > WireMax {
		return fmt.Errorf("%w: member %s supports versions %d to %d, this member %d to %d: upgrade the older member",
			ErrWireVersion, peer, h.WireMin, h.WireMax, WireMin, WireMax)
	}
	if missing := h.Require &^ cfg.Features; missing != 0 {
		return fmt.Errorf("%w: member %s requires the feature bits %#x: enable them, or upgrade this member", ErrFeature, peer, missing)
	}

	// This check comes last, because another wire version may have other sizes.
	if h.Incarnation == 0 || len(h.Key) != publicKeyLen || len(h.Instance) != instanceLen {
		return fmt.Errorf("%w: the handshake message from member %s is incomplete", ErrIdentity, peer)
	}
	return nil
}

// wireVersion returns the highest wire version that both members support.
func (h *hello) wireVersion() int { return min(h.WireMax, WireMax) }

// addProof adds an HMAC to h that proves that the sender knows the secret token t.
func (h *hello) addProof(t issuedToken) {
	h.ProofFor = t.incarnation
	h.Proof = proof(t.token, h.From, h.To, h.Incarnation, t.incarnation, h.Key)
}

// request builds an upgrade request for the member at u. The headers in more can turn it into a
// relay or authentication request.
func (h *hello) request(ctx context.Context, u url.URL, cfg *Config, more http.Header) (*http.Request, error) {
	u.Path = Path
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, u.String(), strings.NewReader(upgradeBody))
	if err != nil {
		return nil, fmt.Errorf("peer URL %s: %w", u.Redacted(), err)
	}

	if more.Get(proveHeader) == "" {
		req.Header.Set("Connection", "Upgrade")
		req.Header.Set("Upgrade", upgradeToken)
	}

	maps.Copy(req.Header, cfg.Header)
	req.Header.Set(fromHeader, formatID(h.From))
	req.Header.Set(clusterHeader, formatID(h.Cluster))
	req.Header.Set(toHeader, formatID(h.To))
	req.Header.Set(urlsHeader, cfg.URLs.String())
	req.Header.Set(helloHeader, h.encode())
	maps.Copy(req.Header, more)
	return req, nil
}
