package bench

import (
	"sync/atomic"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/raftdv/status"
)

// A countingTransport counts the messages that raft sends and their size as protobuf. The counts do
// not depend on how the wrapped transport encodes or merges messages.
type countingTransport struct {
	rafthttp.Transporter
	messages, bytes atomic.Uint64
}

func (c *countingTransport) Send(msgs []*raftpb.Message) {
	n, size := uint64(0), uint64(0)
	for _, m := range msgs {
		if m.GetTo() != 0 {
			n, size = n+1, size+uint64(proto.Size(m))
		}
	}
	c.messages.Add(n)
	c.bytes.Add(size)
	c.Transporter.Send(msgs)
}

func (c *countingTransport) traffic() traffic {
	return traffic{messages: c.messages.Load(), bytes: c.bytes.Load()}
}

// traffic holds the numbers of messages and bytes that a member has sent so far.
type traffic struct {
	messages, bytes uint64
	// wire is the number of bytes that the raftdv transport reports as sent over the network,
	// including headers and retransmissions. It is zero for rafthttp.
	wire uint64
}

// wireBytes returns traffic.wire for a member with the given state.
func wireBytes(s status.Member) (n uint64) {
	for _, p := range s.Peers {
		for _, l := range p.Links {
			n += l.BytesSent
		}
	}
	return n
}
