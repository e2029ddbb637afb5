package bootstrap

import (
	"errors"
	"io"
	"net"
	"testing"
)

// A dialer can delay the body of its request, and thus be admitted before the peer authenticates and
// attached afterwards.
func TestLateUnauthenticatedDialDoesNotReplaceAuthenticatedStream(t *testing.T) {
	virtual(t, func(t *testing.T) {
		members := startMembers(t, options{}, options{})
		p := members[0].peer(2)
		before := p.Agreed()

		forged, _, err := members[1].peer(1).hello()
		if err != nil {
			t.Fatal(err)
		}
		near, far := net.Pipe()
		defer far.Close()

		err = p.attachOutbound(&controlStream{conn: near, theirs: forged}, nil)
		if !errors.Is(err, errOvertaken) {
			t.Errorf("attachOutbound returned %v, want %v", err, errOvertaken)
		}
		if p.Agreed() != before {
			t.Error("the key material changed")
		}
		if _, err := far.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
			t.Errorf("the dialer's read returned %v, want EOF", err)
		}
	})
}
