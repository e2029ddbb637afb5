package download

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/raftdv/dv/internal/dev/testcert"
	"github.com/raftdv/dv/raftdv/status"
)

// A client accepts one chunk for each value in reads.
type client struct {
	pb.Maintenance_SnapshotServer
	peer  peer.Peer
	reads chan struct{}
}

func newClient(port int) *client {
	return &client{
		peer:  peer.Peer{Addr: &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1), Port: port}},
		reads: make(chan struct{}),
	}
}

func (c *client) Context() context.Context { return peer.NewContext(context.Background(), &c.peer) }

func (c *client) Send(*pb.SnapshotResponse) error {
	<-c.reads
	return nil
}

// serve sends 30 bytes in three chunks, and then a checksum, as etcd does.
func serve(tracker *Tracker, c *client) {
	s, end := tracker.Track(c)
	defer end()

	for _, remaining := range []uint64{20, 10, 0, 0} {
		_ = s.Send(&pb.SnapshotResponse{RemainingBytes: remaining, Blob: make([]byte, 10)})
	}
}

func TestDownloadIsListedWhileItHoldsDatabase(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var tracker Tracker
		want := func(downloads ...status.Download) {
			t.Helper()
			synctest.Wait()
			if got := tracker.Downloads(); !slices.Equal(got, downloads) {
				t.Errorf("the downloads are %+v, want %+v", got, downloads)
			}
		}

		_, endRefused := tracker.Track(newClient(1))
		want()
		endRefused()

		c := newClient(2)
		chain := []*x509.Certificate{testcert.NewAuthority("ca").Issue("backup").Leaf}
		c.peer.AuthInfo = credentials.TLSInfo{State: tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{chain}}}
		go serve(&tracker, c)

		time.Sleep(time.Minute)
		want(status.Download{Client: "192.0.2.1:2", CommonName: "backup", Size: 30, Wait: 60_000})
		c.reads <- struct{}{}
		want(status.Download{Client: "192.0.2.1:2", CommonName: "backup", Sent: 10, Size: 30})
		c.reads <- struct{}{}
		want()

		close(c.reads)
		synctest.Wait()
		if len(tracker.running) > 0 {
			t.Errorf("%d streams are kept after their end", len(tracker.running))
		}
	})
}

func TestManyDownloadsDoNotHideTheOneThatHasWaitedLongest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var tracker Tracker
		var clients []*client
		for port := range 2 * maxListed {
			c := newClient(port)
			defer close(c.reads)
			clients = append(clients, c)
			go serve(&tracker, c)
			synctest.Wait()
		}

		time.Sleep(time.Second)
		for _, c := range clients[:len(clients)-1] {
			c.reads <- struct{}{}
		}
		synctest.Wait()

		stalled := clients[len(clients)-1].peer.Addr.String()
		if got := tracker.Downloads(); len(got) != maxListed || got[0].Client != stalled {
			t.Errorf("the downloads are %+v, want %d that begin with %s", got, maxListed, stalled)
		}
	})
}
