package raftdv

import (
	"bytes"
	"context"
	"crypto/hmac"
	"encoding/binary"
	"fmt"
	"io"
	"net/http"
	"path"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"

	"go.etcd.io/etcd/api/v3/version"
	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/timing"
	"github.com/raftdv/dv/internal/wire"
	"github.com/raftdv/dv/raftdv/internal/metrics"
	"github.com/raftdv/dv/raftdv/internal/snapshot"
)

// Who may say what by rafthttp, which believes every message's From:
//
//   - On streams of rafthttp comes what was asked for under a peer's URL. It is believed,
//     as it is there.
//   - Anybody can post a message. While a peer is connected, posts in its name have to
//     show the token that this member gave out under the peer's URL. Peers use them
//     when no fabric carries a message, also while the control streams live.
//   - Posts of stock members, of peers that are not connected, and of members that this one
//     has not read of yet are believed: they may be the only way to it.
//   - What raft would panic on is refused from everybody.
//
// The proof travels in a protobuf field that raft does not know.
const (
	proofField = 29302
	// maxPosted bounds a posted message, which may hold a whole snapshot.
	maxPosted = 1 << 30
	// leastEntry is what an entry takes at least: a term and an index, with their tags.
	leastEntry = 6
)

const proofPurpose = "post"

// vouch returns m with what shows who posts it, if the peer gave this member a token. m stays as
// it is: it belongs to raft.
func (p *peer) vouch(m *raftpb.Message) *raftpb.Message {
	shown := p.control.Vouch(proofPurpose)
	if shown == nil {
		return m
	}
	_, rest := splitProof(m)
	own := protowire.AppendTag(nil, proofField, protowire.BytesType)
	own = protowire.AppendBytes(own, shown)
	c := new(raftpb.Message)
	m.ProtoReflect().Range(func(field protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		c.ProtoReflect().Set(field, v)
		return true
	})
	c.ProtoReflect().SetUnknown(append(own, rest...))
	return c
}

// splitProof returns the proof that m holds, and the other fields that are not known.
func splitProof(m *raftpb.Message) (proof, rest []byte) {
	for b := []byte(m.ProtoReflect().GetUnknown()); len(b) > 0; {
		number, typ, n := protowire.ConsumeField(b)
		if n < 0 { // it was decoded before
			return nil, nil
		}
		if _, _, tag := protowire.ConsumeTag(b); number == proofField && typ == protowire.BytesType {
			proof, _ = protowire.ConsumeBytes(b[tag:])
		} else {
			rest = append(rest, b[:n]...)
		}
		b = b[n:]
	}
	return proof, rest
}

// connected reports whether something comes on the control stream that this member dialled to
// the peer.
func (p *peer) connected() bool {
	return p.control.Dialled() && p.fresh(p.t.stream().str.LastKeepAlive(p.member), p.control.Timeout())
}

// checkPost decides whether m, which somebody posted who says to be from, may be meant for raft.
func (t *Transport) checkPost(m *raftpb.Message, from fabric.MemberID) error {
	h := wire.PatchHeader{Type: m.GetType(), From: fabric.MemberID(m.GetFrom()), To: fabric.MemberID(m.GetTo()), Term: m.GetTerm()}
	if err := wire.CheckHeader(&h, from, t.member()); err != nil {
		return err
	}
	p := t.peer(types.ID(from))
	if p == nil || !p.connected() {
		return nil
	}
	want := p.control.Vouched(proofPurpose)
	if shown, _ := splitProof(m); want != nil && !hmac.Equal(shown, want) {
		return wire.Refused(from, wire.RefusedSender, "posted %v does not show that it is from this member, which is connected", m.GetType())
	}
	return nil
}

// posts checks what is posted before rafthttp takes it, or writes a snapshot's database to disk.
func (t *Transport) posts(inner http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodPost || r.Header.Get("X-Etcd-Cluster-ID") != t.ClusterID.String() {
			inner.ServeHTTP(w, r) // which refuses it
			return
		}
		m, err := readPost(r)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		from := types.ID(m.GetFrom())
		if id, err := types.IDFromString(r.Header.Get("X-Server-From")); err == nil {
			from = id
		}
		if err := t.checkPost(m, fabric.MemberID(from)); err != nil {
			t.refusePost(r, from, err)
			postError{err}.WriteTo(w)
			return
		}
		inner.ServeHTTP(w, r)
	})
}

func (t *Transport) refusePost(r *http.Request, from types.ID, err error) {
	if p := t.peer(from); p != nil {
		p.refuse(fmt.Errorf("posted from %s: %w", r.RemoteAddr, err))
		return
	}
	t.lg.Debug("refused a posted message", zap.String("remote-addr", r.RemoteAddr), zap.Error(err))
}

// readPost reads the message of a request and puts it back.
func readPost(r *http.Request) (*raftpb.Message, error) {
	var head bytes.Buffer
	body := io.TeeReader(r.Body, &head)
	size := uint64(maxPosted + 1)
	if r.URL.Path == rafthttp.RaftSnapshotPrefix { // its length comes first, and the database after it
		if err := binary.Read(body, binary.BigEndian, &size); err != nil || size > snapshot.MaxMessage {
			return nil, fmt.Errorf("snapshot message of %d bytes, at most %d: %w", size, snapshot.MaxMessage, err)
		}
	}
	b, err := io.ReadAll(io.LimitReader(body, int64(size)))
	if err != nil || len(b) > maxPosted {
		return nil, fmt.Errorf("read %d bytes of a posted message, at most %d: %w", len(b), maxPosted, err)
	}
	m, err := wire.Unmarshal(b, wire.MaxNested+len(b)/leastEntry)
	if err != nil {
		return nil, fmt.Errorf("decode a posted message: %w", err)
	}
	r.Body = struct {
		io.Reader
		io.Closer
	}{io.MultiReader(&head, r.Body), r.Body}
	return m, nil
}

// innerRaft is the raft that the inner rafthttp sees.
type innerRaft struct{ t *Transport }

func (r innerRaft) Process(ctx context.Context, m *raftpb.Message) error {
	from := fabric.MemberID(m.GetFrom())
	p := r.t.peer(types.ID(from))
	if err := wire.CheckMessage(m, from); err != nil {
		if p != nil {
			p.refuse(err)
		}
		return postError{err}
	}
	if p != nil {
		p.metrics.Received(m.GetType(), metrics.FormRafthttp)
		p.rafthttp.heard.Set(time.Now())
	}
	if shown, rest := splitProof(m); shown != nil {
		m.ProtoReflect().SetUnknown(rest)
	}
	return r.t.toRaft(ctx, m)
}

func (r innerRaft) IsIDRemoved(id uint64) bool  { return r.t.Raft.IsIDRemoved(id) }
func (r innerRaft) ReportUnreachable(id uint64) { r.t.Raft.ReportUnreachable(id) }
func (r innerRaft) ReportSnapshot(id uint64, status raft.SnapshotStatus) {
	r.t.Raft.ReportSnapshot(id, status)
}

// postError is a refusal as rafthttp answers it. Forbidden would tell the sender that it was
// removed from the cluster.
type postError struct{ error }

// WriteTo answers the request.
func (e postError) WriteTo(w http.ResponseWriter) { http.Error(w, e.Error(), http.StatusConflict) }

// Unwrap gives the refusal.
func (e postError) Unwrap() error { return e.error }

// rafthttpPeer is what decides whether rafthttp is used with a peer, and by which URL.
type rafthttpPeer struct {
	// stranger: the peer does not know this member yet, so that it does not dial it. It
	// learns of it from raft's messages, which go by rafthttp until then, whatever Require
	// says.
	stranger atomic.Bool
	// behind: rafthttp's streams that were there then may be those of a former URL.
	behind timing.Instant
	// since: no fabric has reached the peer since then; never: one does.
	since timing.Instant
	// heard is when a message came by it last.
	heard timing.Instant
}

// overInner reports whether rafthttp may be used.
func (p *peer) overInner() bool { return !p.t.cfg.RequireFabric || p.rafthttp.stranger.Load() }

// settleTime is what a peer that has just learned of this member is given to take what went by rafthttp.
const settleTime = time.Second

// leaveInner has rafthttp leave a peer that knows this member by now, when that has had
// time for what it was given: the peer, which must not use it either, refuses its streams,
// and would be asked for them for ever.
func (p *peer) leaveInner() {
	select {
	case <-time.After(settleTime):
	case <-p.ctx.Done(): // who ends that sees to it
		return
	}
	if !p.rafthttp.stranger.Load() {
		p.t.inner.RemovePeer(p.id)
	}
}

// renewInner has rafthttp leave the streams that it has under a former URL; it would keep them
// until they end, as they do with the peer's process. The peer has just answered under a new one.
func (p *peer) renewInner() {
	at, behind := p.rafthttp.behind.Get()
	if !behind || !p.overInner() {
		return
	}
	p.rafthttp.behind.Clear()
	t := p.t
	if since := t.inner.ActiveSince(p.id); since.IsZero() || since.After(at) {
		return
	}
	t.wg.Go(func() { // who removes the peer has the lock, and waits for its goroutines
		t.peers.mu.Lock()
		defer t.peers.mu.Unlock()
		if t.peers.stopped || t.peer(p.id) != p {
			return
		}
		t.inner.RemovePeer(p.id)
		t.inner.AddPeer(p.id, p.control.URLs())
		if p.paused.Load() {
			t.inner.CutPeer(p.id)
		}
	})
}

// withoutStreams refuses rafthttp's streams to peers that it is not spoken with. They go on
// dialling them, and rafthttp would warn each time of a peer that is not in the cluster.
func (t *Transport) withoutStreams(inner http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		from, err := types.IDFromString(path.Base(r.URL.Path))
		if p := t.peer(from); err != nil || p == nil || p.overInner() {
			inner.ServeHTTP(w, r)
			return
		}
		w.Header().Set("X-Etcd-Cluster-ID", t.ClusterID.String())
		w.Header().Set("X-Server-Version", version.Version)
		http.Error(w, "this member does not speak rafthttp", http.StatusNotFound)
	})
}
