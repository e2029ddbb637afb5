package transport

import (
	"crypto/hmac"
	"fmt"
	"log/slog"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/wire"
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
//   - A peer that has just become connected may still post what it queued before it had the token.
//     Raft repeats all of those messages except proposals, which are therefore trusted for postGrace.
//   - Messages that would make raft panic are rejected regardless of their sender.
//
// The proof is carried in the protobuf field proofField, which raft does not define. A member that has
// no token yet sends an empty field, which tells the receiver that the sender is not stock etcd.
const proofField = 29302

const proofPurpose = "post"

// postGrace is how long proposals need no proof after the last post that a peer made while it was
// disconnected. It equals rafthttp's default timeout for one post.
const postGrace = 5 * time.Second

// withProof returns a copy of m with a proof that this member is its sender. The proof is empty if the
// peer has not issued a token yet. withProof returns m itself for a stock peer. It does not modify m,
// which belongs to raft.
func (p *peer) withProof(m *raftpb.Message) *raftpb.Message {
	shown := p.links.Proof(proofPurpose)
	if shown == nil && p.isStock() {
		return m
	}

	_, rest := splitProof(m)
	own := protowire.AppendTag(nil, proofField, protowire.BytesType)
	own = protowire.AppendBytes(own, shown)

	// The copy is shallow, because entries and snapshots can be large.
	c := new(raftpb.Message)
	m.ProtoReflect().Range(func(field protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		c.ProtoReflect().Set(field, v)
		return true
	})
	c.ProtoReflect().SetUnknown(append(own, rest...))
	return c
}

// splitProof separates the sender's proof from the other unknown protobuf fields of m.
func splitProof(m *raftpb.Message) (proof, rest []byte) {
	for b := []byte(m.ProtoReflect().GetUnknown()); len(b) > 0; {
		number, typ, n := protowire.ConsumeField(b)
		if n < 0 { // This cannot happen, because the message was decoded successfully.
			return nil, nil
		}

		if number == proofField && typ == protowire.BytesType {
			_, _, tag := protowire.ConsumeTag(b)
			proof, _ = protowire.ConsumeBytes(b[tag:])
		} else {
			rest = append(rest, b[:n]...)
		}
		b = b[n:]
	}
	return proof, rest
}

// CheckPost returns an error if m, posted by a client at addr that claims to be member from, must not
// reach raft. It counts and logs the rejection.
func (fb *fallback) CheckPost(m *raftpb.Message, from types.ID, addr string) error {
	err := fb.checkPost(m, fabric.MemberID(from))
	if err == nil {
		return nil
	}

	if p := fb.peers.get(from); p != nil {
		p.refuse(fmt.Errorf("raft message in an HTTP POST from %s: %w", addr, err))
	} else {
		fb.lg.Debug("rejected a raft message that arrived by HTTP POST",
			slog.String("remote-addr", addr), slog.Any("error", err))
	}
	return err
}

func (fb *fallback) checkPost(m *raftpb.Message, from fabric.MemberID) error {
	h := wire.MessageHeader{
		Type: m.GetType(),
		From: fabric.MemberID(m.GetFrom()),
		To:   fabric.MemberID(m.GetTo()),
		Term: m.GetTerm(),
	}
	if err := wire.CheckHeader(&h, from, fb.self()); err != nil {
		return err
	}

	// The comment on proofField explains these exceptions.
	p := fb.peers.get(types.ID(from))
	if p == nil {
		return nil
	}
	if !p.links.Connected() {
		p.rafthttp.lastTrustedPost.Set(time.Now())
		return nil
	}

	isWrite := m.GetType() == raftpb.MsgProp && !IsConfChange(m)
	if isWrite && p.rafthttp.lastTrustedPost.Within(postGrace) {
		return nil
	}

	want := p.links.ExpectedProof(proofPurpose, featureAuthenticatedPosts)
	if shown, _ := splitProof(m); want != nil && !hmac.Equal(shown, want) {
		return wire.Refused(from, wire.RefusedSender,
			"%v sent by HTTP POST is not authenticated, which is required while the claimed sender is connected",
			m.GetType())
	}
	return nil
}
