package transport

import (
	"context"
	"errors"
	"iter"
	"net/http"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/core/audit"
	"github.com/raftdv/dv/internal/core/engine"
	"github.com/raftdv/dv/internal/network"
	"github.com/raftdv/dv/internal/transport/metrics"
)

// This file is the seam between the transport and its fallback. The transport calls a Fallback and its
// FallbackLinks, which call a FallbackHost and its FallbackPeers. All of them are safe for concurrent use.

// A Fallback is a second transport, for the peers that no fabric reaches. Package compat implements it with
// etcd's transport, and program.go with the transport that a program had before.
type Fallback interface {
	// Start is called before the fabrics are opened. If it succeeds, Stop is called after all links are closed.
	Start(*FallbackHost) (FallbackInfo, error)
	Stop()

	// NewLink is called for each new peer, before the peer is dialed.
	NewLink(FallbackPeer) FallbackLink
	// AddRemote offers a member that is not a peer, but that raft may have to answer. If it returns false, the
	// transport connects to that member itself.
	AddRemote(id types.ID, urls []string) bool

	// Send takes the results of FallbackLink.Prepare, and the messages for members that are not peers. It must
	// not block.
	Send([]*raftpb.Message)
	// Explain returns sentences to append to the text of a finding, if the fallback knows of a reason to doubt it.
	Explain(*audit.Finding) string
}

// FallbackInfo describes a Fallback that has started.
type FallbackInfo struct {
	// Route is the name that status, metrics and logs give to the route of a peer that no fabric reaches.
	Route string
	// Server is not nil if the fallback belongs to etcd's peer server, in which the transport then runs too.
	// The transport then exports etcd's metrics, leaves warnings about one-way connections to etcd, and takes
	// Config.RequireFabric to mean that no member runs stock etcd.
	Server *network.Server
}

// A FallbackLink is the state of a Fallback for one peer.
type FallbackLink interface {
	// Prepare returns the message to send in place of m, or nil if the fallback must not carry m. It does not
	// modify m. It counts the message as sent, so the caller must send the result. It may wait for the
	// fallback to start.
	Prepare(m *raftpb.Message) *raftpb.Message

	// ActiveSince returns the time since which the fallback has been connected to the peer, or the zero time.
	ActiveSince() time.Time
	// Responds reports whether there is recent evidence that the fallback reaches the peer.
	Responds() bool
	// Check is called periodically, and must not block. It calls update, on another goroutine if
	// ActiveSince may block. It skips that call while the previous one is still running.
	Check(update func())
	// WarnInactive is called when a peer that has not been removed stops responding on its control stream. It
	// reports whether it has logged that.
	WarnInactive(why error) bool

	// Dialed reports the progress of a dial to the peer. err is set for DialFailed.
	Dialed(event DialEvent, err error)
	// Notified takes the path of each request that the peer sends over a fabric. It returns true if it has handled
	// the request, which the peer's fallback has then sent with FallbackPeer.Notify.
	Notified(path string) bool

	// SetURLs and Pause are called before the peer's other links are changed likewise.
	SetURLs([]string)
	Pause(on bool)
	// Close is called after the peer's context has been canceled.
	Close()
}

// A DialEvent is a step in this member's attempt to open a control stream to a peer.
type DialEvent int

const (
	// DialResponded means that some server has responded at one of the peer's current URLs.
	DialResponded DialEvent = iota
	// DialAnswered means that the peer has answered the handshake, and so has received this member's token.
	DialAnswered
	// DialConnected means that the control stream is open.
	DialConnected
	// DialFailed means that the dial has failed while the peer has no control stream.
	DialFailed
)

// A FallbackHost is what a Fallback may use of its transport.
type FallbackHost struct {
	// Config has its defaults filled in, and must not be modified.
	Config *Config
	// Raft takes the fallback's reports. Messages must go to Receive instead.
	Raft Raft

	peers   *peerSet
	stepper *stepper
}

// Links returns the links to the current peers. It takes no lock.
func (h *FallbackHost) Links() iter.Seq[FallbackLink] {
	return func(yield func(FallbackLink) bool) {
		for _, p := range h.peers.all() {
			if !yield(p.fallback) {
				return
			}
		}
	}
}

// Receive passes a message on towards raft, and returns the error of Raft.Process. The message must have passed
// wire.CheckAddress and wire.CheckMessage. identified is false if the sender may be another process of
// that member than the one that the transport knows.
func (h *FallbackHost) Receive(ctx context.Context, from fabric.MemberID, m *raftpb.Message, identified bool) error {
	if !identified {
		return h.stepper.stepVia(ctx, from, m, (*engine.Engine).ReceiveUnidentified)
	}
	return h.stepper.stepFrom(ctx, from, m)
}

// CheckProposal returns an error if m is a proposal that Config.CheckProposal refuses, and reports a finding. If
// the sender has proven that it is the member from, postedFrom is empty and the finding accuses that member.
// Otherwise postedFrom is the sender's address, which the finding names instead. Receive makes the same check, but
// always accuses the member.
func (h *FallbackHost) CheckProposal(from fabric.MemberID, postedFrom string, m *raftpb.Message) error {
	return h.stepper.checkProposal(from, postedFrom, m)
}

// Report is Transport.Report.
func (h *FallbackHost) Report(f audit.Finding) { h.stepper.driver.report(f) }

// A FallbackPeer is what a FallbackLink may use of its peer.
type FallbackPeer struct {
	ID types.ID
	// Context is canceled when the peer is removed or the transport stops.
	Context context.Context
	Links   *network.Peer
	Metrics *metrics.Peer

	peer *peer
}

// FallbackPeerState is what the transport knows about a peer.
type FallbackPeerState struct {
	OnFabric bool // the peer's route is a fabric
	OnRelay  bool // that fabric is the relay
	Known    bool // a dial has shown which transport the peer runs
	Stock    bool // the peer does not run this transport
}

// State returns the current state of the peer. It takes no lock.
func (f FallbackPeer) State() FallbackPeerState {
	p := f.peer
	return FallbackPeerState{
		OnFabric: p.onFabric(),
		OnRelay:  p.routeName() == mesh.FabricRelay,
		Known:    p.proven.Load() != nil,
		Stock:    p.isStock(),
	}
}

// Refuse counts a message of the peer that was rejected, and logs it at a limited rate.
func (f FallbackPeer) Refuse(err error) { f.peer.refuse(err) }

// Notify sends a notice, which is an empty request for the given path, to FallbackLink.Notified at the peer. It
// makes one attempt, and none if no fabric reaches the peer.
func (f FallbackPeer) Notify(path string, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(f.Context, timeout)
	defer cancel()

	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://peer"+path, nil)
	if err != nil {
		return
	}
	if resp, err := f.peer.requests.RoundTrip(req, noDirectRequests{}); err == nil {
		resp.Body.Close()
	}
}

// noDirectRequests fails the requests that no fabric can carry.
type noDirectRequests struct{}

func (noDirectRequests) RoundTrip(*http.Request) (*http.Response, error) {
	return nil, errors.New("no fabric reaches the peer")
}

// acceptNotices returns a handler that passes the peer's notices to the fallback, and its other requests to next.
func (p *peer) acceptNotices(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if p.fallback.Notified(r.URL.Path) {
			w.WriteHeader(http.StatusNoContent)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// isFallbackOnly reports whether the fallback reaches the peer although no fabric has reached it for
// Config.Network.RetryInterval. The delay is needed because the fallback may be the last to notice that a process
// has exited.
func (p *peer) isFallbackOnly() bool {
	_, noFabric := p.noFabricSince.Get()
	if !noFabric || p.noFabricSince.Within(p.env.cfg.Network.RetryInterval) {
		return false
	}
	return p.fallback.Responds()
}
