package network

import (
	"bytes"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"os"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/memnet"
	"github.com/raftdv/dv/fabric/verbs"
	"github.com/raftdv/dv/internal/base/sectionid"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testcert"
)

func TestPortCarriesFramesAndRowsOverThePreferredFabric(t *testing.T) {
	names := []string{FabricStream, FabricUDP}
	if runtime.GOOS == "linux" {
		names = append(names, FabricShm)
	}

	for _, name := range names {
		t.Run(name, func(t *testing.T) {
			a, b := openPair(t, name)
			a.awaitRoute(t, 2, name)
			b.awaitRoute(t, 1, name)

			// The second frame is too large for udp and shm, and must take the stream.
			mustSucceed(t, a.Send([]fabric.Outgoing{
				{To: to(2), Body: []byte("small"), Ticket: 1},
				{To: to(2), Body: make([]byte, 5<<20), Lane: fabric.LaneAppend, Ticket: 2},
			}))
			mustSucceed(t, a.Publish(testRow(7, "row"), to(2)))
			poll.Until(t, "everything has arrived", func() bool {
				return len(b.seen().frames) == 2 && len(b.seen().rows) == 1 && len(a.seen().resolved) == 2
			})

			want := testRow(7, "row")
			want.Owner = 1
			want.Incarnation = 1
			if got := b.seen().rows[0]; !reflect.DeepEqual(got, want) {
				t.Errorf("the row is %+v, want %+v", got, want)
			}
			state := a.Peers()[2]
			if sent := state.Links[0].Lane[fabric.LaneControl].Sent; sent != 1 || !state.TLS {
				t.Errorf("%s has sent %d control frames, and TLS = %v; want 1 and true", name, sent, state.TLS)
			}
		})
	}
}

// openPair opens the members 1 and 2 on real sockets, with TLS and the named fabric.
func openPair(t *testing.T, name string) (a, b *testMember) {
	cfg := Config{
		Peers:          map[fabric.MemberID]string{},
		TLS:            testcert.NewAuthority("test").Config("127.0.0.1"),
		Fabrics:        []string{name},
		ListenUDP:      "127.0.0.1:0",
		ControlTimeout: poll.Timeout,
		AckTimeout:     poll.Timeout,
	}
	if name == FabricShm {
		dir, err := os.MkdirTemp("", "dv") // The path of a Unix socket must be short.
		mustSucceed(t, err)
		t.Cleanup(func() { os.RemoveAll(dir) })
		cfg.ShmDir = dir
	}

	configs := []Config{cfg, cfg}
	for i := range configs {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		mustSucceed(t, err)
		configs[i].Listener = l
		cfg.Peers[fabric.MemberID(i+1)] = "https://" + l.Addr().String()
	}
	return openMember(t, 1, 1, configs[0]), openMember(t, 2, 1, configs[1])
}

func TestPortRelaysAroundCutLinkAndReturns(t *testing.T) {
	runCluster(t, func(t *testing.T, c *testCluster) {
		a := c.members[1]
		c.cut()
		mustSucceed(t, a.Publish(testRow(1, "lost on the cut link"), to(2)))

		time.Sleep(time.Second)
		if s := a.Peers()[2]; s.Route != FabricRelay || s.Relay != 3 {
			t.Fatalf("the route is %q through %s, want a relay through 3", s.Route, s.Relay)
		}

		// The two destinations of this frame now have different routes.
		mustSucceed(t, a.Send([]fabric.Outgoing{{To: to(2, 3), Prefix: [][]byte{{2}, {3}}}}))
		time.Sleep(time.Millisecond)
		for _, id := range to(2, 3) {
			got := c.members[id].seen()
			if len(got.frames) != 1 || got.frames[0].Prefix[0] != byte(id) || len(got.rows) != 1 {
				t.Errorf("member %s has the frames %v and the rows %v, want one of each", id, got.frames, got.rows)
			}
		}

		c.sockets.Heal()
		a.awaitRoute(t, 2, FabricStream)
		poll.Until(t, "the relay is idle", func() bool { return c.members[3].RelayStats().Open == 0 })
		if links := a.seen().links; len(links) != 1 {
			t.Errorf("the handler saw the link states %v, want only the first", links)
		}
	})
}

func TestPortHidesHeartbeatsAndRefusesBadRows(t *testing.T) {
	runCluster(t, func(t *testing.T, c *testCluster) {
		a := c.members[1]
		largest := strings.Repeat("x", MaxRowSections-fabric.SectionHeaderLen)
		mustSucceed(t, a.Publish(testRow(5, largest), nil))

		for want, row := range map[error]fabric.Row{
			fabric.ErrStaleRow:  testRow(5, ""),
			fabric.ErrTooLarge:  testRow(6, largest+"x"),
			fabric.ErrMalformed: {Version: 6, Sections: []byte{1}},
		} {
			if err := a.Publish(row, nil); !errors.Is(err, want) {
				t.Errorf("Publish() = %v, want %v", err, want)
			}
		}

		time.Sleep(10 * time.Second)
		if rows := c.members[2].seen().rows; len(rows) != 1 || rows[0].Version != 5 {
			t.Errorf("the peer saw %d rows, want only version 5", len(rows))
		}
	})
}

func TestPortReportsExitAndRestart(t *testing.T) {
	runCluster(t, func(t *testing.T, c *testCluster) {
		a := c.members[1]
		mustSucceed(t, c.members[2].Publish(testRow(9, "old"), to(1)))
		time.Sleep(time.Second)

		c.members[2].Close()
		time.Sleep(20 * time.Millisecond)
		if got := a.seen(); !slices.Equal(got.exits, to(2)) || len(got.links) != 2 || got.links[1].Up {
			t.Fatalf("after the exit, the handler has the exits %v and the links %v", got.exits, got.links)
		}

		c.start(2)
		mustSucceed(t, c.members[2].Publish(testRow(1, "new"), to(1)))
		time.Sleep(time.Second)
		got := a.seen()
		if want := (fabric.LinkState{Up: true, Incarnation: c.starts}); len(got.links) != 3 || got.links[2] != want {
			t.Errorf("the links are %v, want them to end with %v", got.links, want)
		}
		if len(got.rows) != 2 || len(got.exits) != 1 {
			t.Errorf("the rows are %v and the exits %v, want 2 and 1", got.rows, got.exits)
		}
	})
}

func TestPortAcceptsRestartWithLowerIncarnation(t *testing.T) {
	runCluster(t, func(t *testing.T, c *testCluster) {
		a := c.members[1]
		for i, incarnation := range []uint64{100, 50} {
			c.members[2].Close()
			c.starts = incarnation - 1
			c.start(2)
			mustSucceed(t, c.members[2].Publish(testRow(1, ""), to(1)))

			poll.Until(t, "the new process is known", func() bool {
				got := a.seen()
				up := fabric.LinkState{Up: true, Incarnation: incarnation}
				return len(got.rows) == i+1 && got.links[len(got.links)-1] == up
			})
		}
	})
}

func TestSendNamesEachRefusedFrameAndDestination(t *testing.T) {
	runCluster(t, func(t *testing.T, c *testCluster) {
		c.members[3].Close()
		c.members[1].awaitRoute(t, 3, "")

		large := make([]byte, streamQueueBytes-1<<20)
		err := c.members[1].Send([]fabric.Outgoing{
			{To: to(9, 2, 3), Ticket: 1},
			{To: to(2), Ticket: MaxTicket + 1},
			{To: to(2), Ticket: 3, Lane: fabric.LaneAppend, Body: large},
			{To: to(2), Ticket: 4, Lane: fabric.LaneAppend, Body: large},
		})
		want := []fabric.Refusal{
			{Index: 0, To: 9, Ticket: 1, Err: fabric.ErrUnknownPeer},
			{Index: 0, To: 3, Ticket: 1, Err: fabric.ErrLinkDown},
			{Index: 1, To: 2, Ticket: MaxTicket + 1, Err: fabric.ErrBadFrame},
			{Index: 3, To: 2, Ticket: 4, Err: fabric.ErrNoCredit},
		}
		matches := func(got, want fabric.Refusal) bool {
			if errors.Is(got.Err, want.Err) {
				got.Err = want.Err
			}
			return got == want
		}
		if got := err.(*fabric.SendError).Refused; !slices.EqualFunc(got, want, matches) {
			t.Errorf("Send() refused %v, want %v", got, want)
		}
	})
}

func TestRemovedPeerIsDownUntilItIsAddedAgain(t *testing.T) {
	runCluster(t, func(t *testing.T, c *testCluster) {
		a := c.members[1]
		frame := []fabric.Outgoing{{To: to(2)}}

		a.RemovePeer(2)
		if links := a.seen().links; len(links) != 2 || links[1].Up {
			t.Errorf("the links are %v, want up and then down", links)
		}
		if err := a.Send(frame); !errors.Is(err, fabric.ErrUnknownPeer) {
			t.Errorf("Send() = %v, want ErrUnknownPeer", err)
		}

		mustSucceed(t, a.AddPeer(2, c.urls[2]))
		a.awaitRoute(t, 2, FabricStream)
		mustSucceed(t, a.Send(frame))
		poll.Until(t, "the frame arrives", func() bool { return len(c.members[2].seen().frames) == 1 })

		a.Close()
		for _, err := range []error{a.Send(frame), a.Publish(testRow(1, ""), nil), a.AddPeer(4, c.urls[2])} {
			if !errors.Is(err, fabric.ErrClosed) {
				t.Errorf("a call after Close returned %v, want ErrClosed", err)
			}
		}
	})
}

func TestOpenListsEveryProblemAndClosesListener(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	mustSucceed(t, err)

	_, err = Open(Identity{ID: 1, Incarnation: 1}, Config{
		Listener:   l,
		Peers:      map[fabric.MemberID]string{0: "http://a:1", 1: "10.0.0.1:1", 2: "https://b:1", 3: "http://c:99999", 4: "http://d:1/"},
		Verify:     func(fabric.MemberID, tls.ConnectionState) error { return nil },
		Fabrics:    []string{"shm", "shm", "tcp"},
		RDMA:       verbs.Device{Name: "mlx5_0"},
		Priority:   -1,
		AckTimeout: -1,
	}, new(testMember))

	for _, want := range []string{
		"ID 0", "Peers[1]", "Peers[2]", "Verify", "twice", `"tcp"`, "set ShmDir", "add verbs",
		"Peers[3]", "remove the path", "Priority", "AckTimeout",
	} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("the error does not mention %q: %v", want, err)
		}
	}
	if l.Close() == nil {
		t.Error("the listener is still open")
	}

	if err := (Config{AdvertiseUDP: "a"}).Validate(); err == nil {
		t.Error("Validate accepts an AdvertiseUDP without a port")
	}
}

func FuzzProgramRowIsWellFormed(f *testing.F) {
	f.Add(append(make([]byte, versionLen), testRow(1, "x").Sections...))
	f.Add([]byte{1})
	f.Fuzz(func(t *testing.T, value []byte) {
		value = value[:min(len(value), MaxRowSections)]
		outer := fabric.Row{Sections: fabric.AppendSection(nil, fabric.Section{ID: sectionid.Program, Value: value})}

		if inner, err := programRow(&outer); err == nil {
			_, err = fabric.ParseRow(fabric.AppendRow(nil, &inner))
			mustSucceed(t, err)
		}
	})
}

func TestMemberWithoutIncarnationIsRecognizedAfterRestart(t *testing.T) {
	runCluster(t, func(t *testing.T, c *testCluster) {
		for restarts := 1; restarts <= 2; restarts++ {
			mustSucceed(t, c.members[1].Close())
			c.startAs(1, 0)
			time.Sleep(warmUp)

			mustSucceed(t, c.members[1].Send([]fabric.Outgoing{{To: to(2), Class: fabric.ClassFIFO}}))
			synctest.Wait()
			if n := len(c.members[2].seen().frames); n != restarts {
				t.Fatalf("%d frames were delivered after %d restarts, want one each", n, restarts)
			}
		}
	})
}

func TestCertificateOfAnotherAuthorityCausesFewWarnings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) })

		var sockets memnet.Network
		var logged [3]bytes.Buffer
		var ports []*Port
		urls := map[fabric.MemberID]string{1: "https://127.0.0.1:1", 2: "https://127.0.0.2:1"}
		for id, u := range urls {
			l, err := sockets.Listen(strings.TrimPrefix(u, "https://"))
			mustSucceed(t, err)

			port, err := Open(Identity{ID: id}, Config{
				Peers:    urls,
				Listener: l,
				Dial:     sockets.Dial,
				TLS:      testcert.NewAuthority(u).Config("127.0.0.1", "127.0.0.2"),
				Logger:   slog.New(slog.NewTextHandler(&logged[id], nil)),
			}, new(testMember))
			mustSucceed(t, err)
			ports = append(ports, port)
		}

		time.Sleep(serverLogInterval / 2)
		for _, port := range ports {
			mustSucceed(t, port.Close())
		}
		synctest.Wait()

		text := logged[1].String()
		if n := strings.Count(text, "TLS handshake error"); n != 1 {
			t.Errorf("%d refused handshakes were logged, want 1:\n%s", n, text)
		}
		if !strings.Contains(text, `level=WARN msg="no control stream to peer"`) {
			t.Errorf("no warning about the peer's certificate:\n%s", text)
		}
	})
}
