package compat

import (
	"crypto/hmac"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/audit"
	"github.com/raftdv/dv/internal/core/wire"
	"github.com/raftdv/dv/internal/transport"
)

// rafthttp trusts the From field of every message. This package restricts that as follows:
//
//   - A message on a rafthttp stream comes from the peer to whose URL this member opened the stream.
//     It is rejected if it names another sender, unless it is of a type that raft forwards.
//   - Anybody can POST a message. While a peer is connected, a post in its name must include a
//     proof derived from the token that this member sent to the peer's URL. Connected peers post a
//     message when no fabric can carry it.
//   - Posts from stock members, disconnected peers and members that are not known yet are trusted,
//     because posting may be their only way to reach this member. Their source address proves
//     nothing, because NAT and proxies change it. It is recorded for the findings (posts.go).
//   - A peer that has just become connected may still post what it queued before it had the token.
//     Raft repeats all of those messages except proposals, which are therefore trusted for postGrace.
//     The others are dropped, but for postGrace after a handshake they do not count as forgeries.
//   - Messages that would make raft panic are rejected regardless of their sender.
//
// The proof is carried in the protobuf field proofField, which raft does not define. A member that has
// no token yet sends an empty field, which tells the receiver that the sender is not stock etcd.
const proofField = 29302

const proofPurpose = "post"

// postGrace is how long proposals need no proof after the last post that a peer made while it was
// disconnected. It equals rafthttp's default timeout for one post.
const postGrace = 5 * time.Second

// errEarlyPost is the reason for dropping a post that is probably older than its sender's token.
var errEarlyPost = errors.New("the message has no proof from the handshake that has just ended: send it again")

// withProof returns a copy of m with a proof that this member is its sender. The proof is empty if the
// peer has not issued a token yet. withProof returns m itself for a stock peer. It does not modify m,
// which belongs to raft.
func (l *link) withProof(m *raftpb.Message) *raftpb.Message {
	shown := l.peer.Links.Proof(proofPurpose)
	if shown == nil && l.peer.State().Stock {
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

// checkAddress returns an error if the header of m is not one that the member from may send.
func (fb *fallback) checkAddress(m *raftpb.Message, from types.ID) error {
	return wire.CheckAddress(m, fabric.MemberID(from), fabric.MemberID(fb.stock.ID))
}

// refuseOnStream counts and logs a message on the stream from a peer that checkAddress has rejected.
// It also reports the peer if it has posed as a leader under another ID.
func (fb *fallback) refuseOnStream(peer types.ID, m *raftpb.Message, err error) {
	if l := fb.link(peer); l != nil {
		l.peer.Refuse(fmt.Errorf("raft message on a rafthttp stream: %w", err))
	}

	from := fabric.MemberID(peer)
	typ := m.GetType()
	asLeader := typ == raftpb.MsgApp || typ == raftpb.MsgHeartbeat || typ == raftpb.MsgSnap
	if claimed := fabric.MemberID(m.GetFrom()); asLeader && claimed != from {
		fb.host.Report(audit.Finding{
			Member:  from,
			Verdict: audit.Impostor,
			Text: fmt.Sprintf("member %s sent a %v for term %d in the name of member %s on its own rafthttp stream, "+
				"which was refused", from, typ, m.GetTerm(), claimed),
		})
	}
}

// admitPost returns an error if m, posted by a client at addr that claims to be member from, must not
// reach raft. It counts and logs the rejection. It must be called before anything is written to disk.
func (fb *fallback) admitPost(m *raftpb.Message, from types.ID, addr string) error {
	err := fb.checkPost(m, fabric.MemberID(from), addr)
	if err == nil {
		return nil
	}

	if errors.Is(err, errEarlyPost) {
		if fb.earlyAt.Every(time.Now(), logInterval) {
			fb.lg.Info("dropped a raft message that was posted while the peer connected",
				fb.idField(), slog.String("remote-peer-id", from.String()), slog.String("remote-addr", addr))
		}
		return err
	}

	if l := fb.link(from); l != nil {
		l.peer.Refuse(fmt.Errorf("raft message in an HTTP POST from %s: %w", addr, err))
	} else if fb.refusedAt.Every(time.Now(), logInterval) {
		fb.lg.Warn("rejected a raft message that arrived by HTTP POST", fb.idField(),
			slog.String("remote-addr", addr), slog.Any("error", err))
	}
	return err
}

func (fb *fallback) checkPost(m *raftpb.Message, from fabric.MemberID, addr string) error {
	if err := fb.checkAddress(m, types.ID(from)); err != nil {
		return err
	}
	proven, err := fb.authenticatePost(m, from)
	if err != nil {
		return err
	}
	if err := wire.CheckMessage(m, from); err != nil {
		return err
	}

	// A proposal is checked here, because process does not learn whether its sender is proven.
	if proven {
		return fb.host.CheckProposal(from, "", m)
	}
	fb.posts.add(unprovenPost{from: from, addr: addr, at: time.Now()})
	return fb.host.CheckProposal(from, addr, m)
}

// authenticatePost returns an error if m needs a proof of its sender and has none. proven is false if m
// is accepted without a proof.
func (fb *fallback) authenticatePost(m *raftpb.Message, from fabric.MemberID) (proven bool, err error) {
	// The comment on proofField explains these exceptions.
	l := fb.link(types.ID(from))
	if l == nil {
		return false, nil
	}
	if !l.peer.Links.Connected() {
		l.lastTrustedPost.Set(time.Now())
		return false, nil
	}

	want := l.peer.Links.ExpectedProof(proofPurpose)
	if want == nil {
		return false, nil
	}
	if shown, _ := splitProof(m); hmac.Equal(shown, want) {
		return true, nil
	}

	isWrite := m.GetType() == raftpb.MsgProp && !transport.IsConfChange(m)
	if isWrite && l.lastTrustedPost.Within(postGrace) {
		return false, nil
	}
	if l.lastHandshake.Within(postGrace) {
		return false, errEarlyPost
	}
	return false, wire.Refused(from, wire.RefusedSender,
		"%v sent by HTTP POST is not authenticated, which is required while the claimed sender is connected",
		m.GetType())
}
