package ordered

import (
	"crypto/tls"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/order/endpoint"
)

func TestGroupRefusesTLSThatDoesNotIdentifyMembers(t *testing.T) {
	mutual := tls.RequireAndVerifyClientCert
	verify := func(fabric.MemberID, tls.ConnectionState) error { return nil }

	for name, tc := range map[string]struct {
		network mesh.Config
		want    error
	}{
		"mutual":                {network: mesh.Config{TLS: &tls.Config{ClientAuth: mutual}}},
		"one name with Verify":  {network: mesh.Config{TLS: &tls.Config{ClientAuth: mutual, ServerName: "a"}, Verify: verify}},
		"one name":              {network: mesh.Config{TLS: &tls.Config{ClientAuth: mutual, ServerName: "a"}}, want: ErrSettings},
		"no client certificate": {network: mesh.Config{TLS: &tls.Config{}}, want: ErrSettings},
	} {
		tc.network.Peers = map[fabric.MemberID]string{1: "https://a:1"}
		cfg := Config{ID: 1, Dir: "dir", Network: tc.network}
		if err := cfg.Validate(); !errors.Is(err, tc.want) {
			t.Errorf("%s: Validate() = %v, want %v", name, err, tc.want)
		}
	}
}

// waitForAddress waits until g has learned the URL of a voter and has passed it to the mesh. It must be called in
// a synctest bubble.
func waitForAddress(t *testing.T, g *Group, id fabric.MemberID) {
	t.Helper()
	poll.Until(t, "the member has learned the voter's URL", func() bool {
		var learned address
		mustSucceed(t, g.loop.do(func(endpoint.Instant) error {
			learned = g.service.membership.own.addresses.lookup(id)
			return nil
		}))
		return learned.url != ""
	})
	synctest.Wait()
}

func TestGroupFollowsAddedAndRemovedPeers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestGroups(t, inMemory, 3)
		gs := p.openAll()
		waitForView(t, gs[0], 3)

		// A member connects to a voter when it learns the voter's URL, which would undo RemovePeer.
		waitForAddress(t, gs[0], 3)
		waitForAddress(t, gs[1], 3)

		if err := errors.Join(gs[0].RemovePeer(3), gs[1].RemovePeer(3)); err != nil {
			t.Fatal(err)
		}
		waitForView(t, gs[0], 2)
		if peers := gs[0].Peers(); len(peers) != 1 || peers[2].Route != mesh.FabricStream {
			t.Errorf("Peers() = %+v, want only member 2 on the stream fabric", peers)
		}

		if err := errors.Join(gs[0].AddPeer(3, p.urls[3]), gs[1].AddPeer(3, p.urls[3])); err != nil {
			t.Fatal(err)
		}
		waitForView(t, gs[0], 3)
	})
}
