package transport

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
	"github.com/raftdv/dv/internal/transport/snapshot"
	"github.com/raftdv/dv/internal/wire"
)

// rafthttp trusts the From field of every message. The transport restricts that as follows:
//
//   - Messages on rafthttp streams are trusted, because this member opened those streams to the
//     peer's URL.
//   - Anybody can POST a message. While a peer is connected, a post in its name must include a
//     proof derived from the token that this member sent to the peer's URL. Connected peers post a
//     message when no fabric can carry it.
//   - Posts from stock members, disconnected peers and members that are not known yet are trusted,
//     because posting may be their only way to reach this member.
//   - Messages that would make raft panic are rejected regardless of their sender.
//
// The proof is carried in the protobuf field proofField, which raft does not define.
const (
	proofField = 29302
	// maxPosted limits the size of a posted message, which may contain a whole snapshot.
	maxPosted = 1 << 30
	// minEntrySize is the smallest encoded size of a valid entry: a term and an index with their
	// tags.
	minEntrySize = 6
)

const proofPurpose = "post"

// withProof returns a copy of m that includes an HMAC that authenticates this member as its sender,
// or m itself if the peer has not issued the key (token) for it yet. It does not modify m, which
// belongs to raft.
func (p *peer) withProof(m *raftpb.Message) *raftpb.Message {
	shown := p.control.Proof(proofPurpose)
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

// splitProof separates the sender's authentication code (see withProof) from the other unknown
// protobuf fields of m.
func splitProof(m *raftpb.Message) (proof, rest []byte) {
	for b := []byte(m.ProtoReflect().GetUnknown()); len(b) > 0; {
		number, typ, n := protowire.ConsumeField(b)
		if n < 0 { // This cannot happen, because the message was decoded successfully.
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

// checkPost returns an error if m, posted by a client that claims to be member from, must not reach
// raft.
func (fb *fallback) checkPost(m *raftpb.Message, from fabric.MemberID) error {
	h := wire.MessageHeader{Type: m.GetType(), From: fabric.MemberID(m.GetFrom()), To: fabric.MemberID(m.GetTo()), Term: m.GetTerm()}
	if err := wire.CheckHeader(&h, from, fb.self()); err != nil {
		return err
	}
	p := fb.peers.get(types.ID(from))
	if p == nil || !p.connected() {
		return nil
	}
	want := p.control.ExpectedProof(proofPurpose)
	if shown, _ := splitProof(m); want != nil && !hmac.Equal(shown, want) {
		return wire.Refused(from, wire.RefusedSender, "%v sent by HTTP POST is not authenticated, which is required while the claimed sender is connected", m.GetType())
	}
	return nil
}

// authenticatePosts checks each posted message before rafthttp processes it or writes its snapshot
// to disk.
func (fb *fallback) authenticatePosts(inner http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodPost || r.Header.Get("X-Etcd-Cluster-ID") != fb.clusterID.String() {
			inner.ServeHTTP(w, r) // rafthttp rejects a post from another cluster itself.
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
		p.refuse(fmt.Errorf("raft message in an HTTP POST from %s: %w", r.RemoteAddr, err))
		return
	}
	fb.lg.Debug("rejected a raft message that arrived by HTTP POST", zap.String("remote-addr", r.RemoteAddr), zap.Error(err))
}

// readPost decodes the message in a request, and restores the body so that it can be read again.
func readPost(r *http.Request) (*raftpb.Message, error) {
	var head bytes.Buffer
	body := io.TeeReader(r.Body, &head)
	size := uint64(maxPosted + 1)
	// The body holds the message's length, the message, and then the database.
	if r.URL.Path == rafthttp.RaftSnapshotPrefix {
		if err := binary.Read(body, binary.BigEndian, &size); err != nil {
			return nil, fmt.Errorf("read length of posted snapshot message: %w", err)
		}
		if size > snapshot.MaxMessage {
			return nil, fmt.Errorf("posted snapshot message of %d bytes exceeds the limit of %d", size, snapshot.MaxMessage)
		}
	}
	b, err := io.ReadAll(io.LimitReader(body, int64(size)))
	if err != nil {
		return nil, fmt.Errorf("read posted message: %w", err)
	}
	if len(b) > maxPosted {
		return nil, fmt.Errorf("posted message exceeds the limit of %d bytes", maxPosted)
	}
	m, err := wire.Unmarshal(b, wire.MaxNested+len(b)/minEntrySize)
	if err != nil {
		return nil, fmt.Errorf("decode posted message: %w", err)
	}
	r.Body = struct {
		io.Reader
		io.Closer
	}{io.MultiReader(&head, r.Body), r.Body}
	return m, nil
}

// A postError is a rejection that rafthttp can write as an HTTP response. It uses status 409,
// because 403 would tell the sender that it has been removed from the cluster.
type postError struct{ error }

// WriteTo writes the error as the response.
func (e postError) WriteTo(w http.ResponseWriter) { http.Error(w, e.Error(), http.StatusConflict) }

// Unwrap returns the reason for the rejection.
func (e postError) Unwrap() error { return e.error }
