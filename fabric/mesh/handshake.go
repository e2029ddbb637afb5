package mesh

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/raftdv/dv/fabric"
)

const (
	helloMagic = "dVm\x01"
	helloLen   = 40
	// maxReason is the maximum length of the reason in a refusal.
	maxReason = 256
)

// Handshake errors.
var (
	// errBadHello means that the remote end uses another protocol or version.
	errBadHello = errors.New("mesh: invalid handshake message")
	// errWrongCluster means that the remote end belongs to another cluster.
	errWrongCluster = errors.New("mesh: cluster ID mismatch")
	// errWrongMember means that one end is not the member that the other end expects.
	errWrongMember = errors.New("mesh: member ID mismatch")
	// errRefused means that the remote end answered with a refusal.
	errRefused = errors.New("mesh: peer refused the handshake")
)

// A hello is the handshake message in which each end identifies itself.
type hello struct {
	cluster     uint64
	from, to    fabric.MemberID
	incarnation uint64
}

func (h *hello) append(dst []byte) []byte {
	le := binary.LittleEndian
	dst = le.AppendUint32(append(dst, helloMagic...), 0)
	dst = le.AppendUint64(dst, h.cluster)
	dst = le.AppendUint64(dst, uint64(h.from))
	dst = le.AppendUint64(dst, uint64(h.to))
	return le.AppendUint64(dst, h.incarnation)
}

// appendRefusal appends a message that rejects the handshake and gives the reason. It is sent in
// place of the normal reply.
func appendRefusal(dst []byte, why error) []byte {
	text := why.Error()
	text = text[:min(len(text), maxReason)]
	dst = binary.LittleEndian.AppendUint32(append(dst, helloMagic...), uint32(len(text)))
	return append(dst, text...)
}

func readHello(r io.Reader) (h hello, err error) {
	var b [helloLen]byte
	le := binary.LittleEndian
	if _, err := io.ReadFull(r, b[:8]); err != nil {
		return h, err
	}
	if string(b[:4]) != helloMagic {
		return h, fmt.Errorf("%w: unknown magic %x", errBadHello, b[:4])
	}
	if n := le.Uint32(b[4:]); n != 0 {
		why := make([]byte, min(n, maxReason))
		if _, err := io.ReadFull(r, why); err != nil {
			return h, err
		}
		return h, fmt.Errorf("%w: %q", errRefused, why)
	}
	if _, err := io.ReadFull(r, b[8:]); err != nil {
		return h, err
	}
	return hello{le.Uint64(b[8:]), fabric.MemberID(le.Uint64(b[16:])), fabric.MemberID(le.Uint64(b[24:])), le.Uint64(b[32:])}, nil
}

// check returns an error unless h belongs to the cluster, is addressed to self, and was sent by the
// member from. If from is 0, any other member is accepted.
func (h *hello) check(cluster uint64, self, from fabric.MemberID) error {
	switch {
	case h.cluster != cluster:
		return fmt.Errorf("%w: remote has %x, local has %x", errWrongCluster, h.cluster, cluster)
	case h.to != self:
		return fmt.Errorf("%w: this is member %v, but the dialer expected %v", errWrongMember, self, h.to)
	case from != 0 && h.from != from, h.from == 0, h.from == self:
		return fmt.Errorf("%w: %v", errWrongMember, h.from)
	}
	return nil
}
