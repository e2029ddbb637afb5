package raftdv

import (
	"bytes"
	"crypto/hmac"
	"encoding/binary"
	"fmt"
	"io"
	"net/http"

	"go.uber.org/zap"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/wire"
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
	// minEntrySize is what an entry takes at least: a term and an index, with their tags.
	minEntrySize = 6
)

const proofPurpose = "post"

// withProof returns m with what shows who posts it, if the peer gave this member a token. m stays as
// it is: it belongs to raft.
func (p *peer) withProof(m *raftpb.Message) *raftpb.Message {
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

// checkPost decides whether m, which somebody posted who says to be from, may be meant for raft.
func (fb *fallback) checkPost(m *raftpb.Message, from fabric.MemberID) error {
	h := wire.PatchHeader{Type: m.GetType(), From: fabric.MemberID(m.GetFrom()), To: fabric.MemberID(m.GetTo()), Term: m.GetTerm()}
	if err := wire.CheckHeader(&h, from, fb.self()); err != nil {
		return err
	}
	p := fb.peers.get(types.ID(from))
	if p == nil || !p.connected() {
		return nil
	}
	want := p.control.Vouched(proofPurpose)
	if shown, _ := splitProof(m); want != nil && !hmac.Equal(shown, want) {
		return wire.Refused(from, wire.RefusedSender, "posted %v does not show that it is from this member, which is connected", m.GetType())
	}
	return nil
}

// authenticatePosts checks what is posted before rafthttp takes it, or writes a snapshot's database to disk.
func (fb *fallback) authenticatePosts(inner http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodPost || r.Header.Get("X-Etcd-Cluster-ID") != fb.clusterID.String() {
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
		if err := fb.checkPost(m, fabric.MemberID(from)); err != nil {
			fb.refusePost(r, from, err)
			postError{err}.WriteTo(w)
			return
		}
		inner.ServeHTTP(w, r)
	})
}

func (fb *fallback) refusePost(r *http.Request, from types.ID, err error) {
	if p := fb.peers.get(from); p != nil {
		p.refuse(fmt.Errorf("posted from %s: %w", r.RemoteAddr, err))
		return
	}
	fb.lg.Debug("refused a posted message", zap.String("remote-addr", r.RemoteAddr), zap.Error(err))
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
	m, err := wire.Unmarshal(b, wire.MaxNested+len(b)/minEntrySize)
	if err != nil {
		return nil, fmt.Errorf("decode a posted message: %w", err)
	}
	r.Body = struct {
		io.Reader
		io.Closer
	}{io.MultiReader(&head, r.Body), r.Body}
	return m, nil
}

// postError is a refusal as rafthttp answers it. Forbidden would tell the sender that it was
// removed from the cluster.
type postError struct{ error }

// WriteTo answers the request.
func (e postError) WriteTo(w http.ResponseWriter) { http.Error(w, e.Error(), http.StatusConflict) }

// Unwrap gives the refusal.
func (e postError) Unwrap() error { return e.error }
