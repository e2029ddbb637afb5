package transport

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testcert"
	"github.com/raftdv/dv/internal/etcd/peertest"
)

const (
	dialWarning  = "prober detected unhealthy status"
	dialRecovery = "new connections to peer succeed again"
	// dialReportLimit is the documented time within which a fault is reported.
	dialReportLimit = 40 * time.Second
)

var errNoSuchHost = errors.New("no such host")

// A dialScene is a member whose new connections a test can break, and its peer.
type dialScene struct {
	member, peer *node
	logs         *observer.ObservedLogs // of the member
	peerWarnings *observer.ObservedLogs

	dials    atomic.Int32
	failNext atomic.Int32 // the number of dials that are yet to fail
}

func newDialScene(t *testing.T, peerIsStock bool) *dialScene {
	s := new(dialScene)
	own := nodeOptions{config: Config{Network: mesh.Config{Dial: s.dial}}}
	own.core, s.logs = observer.New(zap.InfoLevel)
	other := nodeOptions{stock: peerIsStock}
	other.core, s.peerWarnings = observer.New(zap.WarnLevel)

	nodes := startNodes(t, own, other)
	s.member = nodes[0]
	s.peer = nodes[1]

	// rafthttp stops meanwhile, unless the peer needs it.
	time.Sleep(2 * settleTime)
	s.peerWarnings.TakeAll()
	return s
}

func (s *dialScene) dial(ctx context.Context, addr string) (net.Conn, error) {
	s.dials.Add(1)
	if s.failNext.Add(-1) >= 0 {
		return nil, errNoSuchHost
	}
	return peertest.Memory().Dial(ctx, addr)
}

func (s *dialScene) breakDials()  { s.failNext.Store(1 << 30) }
func (s *dialScene) repairDials() { s.failNext.Store(0) }

func (s *dialScene) cause() string { return s.member.dv.State().Peers[0].NewConnectionError }

func (s *dialScene) logged(message string) int { return s.logs.FilterMessage(message).Len() }

func (s *dialScene) gauge(t *testing.T) int {
	return s.member.dv.peer(s.peer.id).counted(t, "raftdv_new_connections_failing", "")
}

func TestFailingNewConnectionsAreReportedUntilRepaired(t *testing.T) {
	for _, peerIsStock := range []bool{false, true} {
		peertest.RunVirtual(t, fmt.Sprint("stock=", peerIsStock), func(t *testing.T) {
			s := newDialScene(t, peerIsStock)
			time.Sleep(dialCheckInterval - 2*settleTime + time.Second) // A check has just succeeded.
			activeSince := s.member.dv.ActiveSince(s.peer.id)
			route := s.member.dv.State().Peers[0].Route

			s.breakDials()
			time.Sleep(dialReportLimit)
			if cause := s.cause(); !strings.Contains(cause, errNoSuchHost.Error()) {
				t.Fatalf("the status shows %q, want the cause %q", cause, errNoSuchHost)
			}
			if got := s.gauge(t); got != 1 {
				t.Errorf("the gauge is %d during the fault, want 1", got)
			}

			time.Sleep(dialCheckInterval)
			warnings := s.logs.FilterMessage(dialWarning).All()
			if len(warnings) != 2 || !strings.Contains(fmt.Sprint(warnings[0].ContextMap()), errNoSuchHost.Error()) {
				t.Errorf("the warnings are %v, want two with the cause", warnings)
			}

			s.repairDials()
			time.Sleep(dialRecheckInterval)
			if s.cause() != "" || s.gauge(t) != 0 || s.logged(dialRecovery) != 1 {
				t.Errorf("after the repair, the cause is %q, the gauge is %d, and %d recoveries are logged",
					s.cause(), s.gauge(t), s.logged(dialRecovery))
			}

			if now := s.member.dv.ActiveSince(s.peer.id); now.IsZero() || !now.Equal(activeSince) {
				t.Errorf("the peer is active since %v, want %v", now, activeSince)
			}
			if now := s.member.dv.State().Peers[0].Route; now != route {
				t.Errorf("the route is %s, want %s", now, route)
			}
			if warnings := s.peerWarnings.All(); len(warnings) > 0 {
				t.Errorf("the peer has logged %v", warnings)
			}
		})
	}
}

func TestBriefFailuresOfNewConnectionsAreNotReported(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		s := newDialScene(t, false)

		for range 2 {
			s.failNext.Store(dialFailuresToReport - 1)
			poll.Until(t, "a dial succeeds again", func() bool { return s.failNext.Load() < 0 })
		}
		if n := s.logged(dialWarning) + s.logged(dialRecovery); n != 0 {
			t.Errorf("%d warnings and recoveries are logged, want none", n)
		}
	})
}

func TestHealthyPeerIsDialedOncePerInterval(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		s := newDialScene(t, false)

		s.dials.Store(0)
		time.Sleep(2 * dialCheckInterval)
		if n := s.dials.Load(); n != 2 {
			t.Errorf("the member dialed %d times in two intervals, want 2", n)
		}
	})
}

func TestPeerThatIsDownHasNoReportOfNewConnections(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		s := newDialScene(t, false)
		s.breakDials()
		poll.Until(t, "the fault is reported", func() bool { return s.cause() != "" })

		s.peer.stop()
		time.Sleep(dialReportLimit)
		if s.cause() != "" || s.gauge(t) != 0 {
			t.Errorf("the cause is %q and the gauge is %d, want neither", s.cause(), s.gauge(t))
		}
	})
}

func TestLostCAFileIsReportedAsAFaultOfTheNextProcess(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		authority := testcert.NewAuthority("peers")
		own := authority.Files(t, "127.0.0.1")
		nodes := startNodes(t, nodeOptions{tls: own}, nodeOptions{tls: authority.Files(t, "127.0.0.1")})

		if err := os.Remove(own.TrustedCAFile); err != nil {
			t.Fatal(err)
		}
		time.Sleep(dialReportLimit)
		if p := nodes[0].dv.State().Peers[0]; p.NewConnectionError == "" || !p.OnlyAfterRestart {
			t.Errorf("the error is %q and OnlyAfterRestart is %t, want both set", p.NewConnectionError, p.OnlyAfterRestart)
		}
		if cause := nodes[1].dv.State().Peers[0].NewConnectionError; cause != "" {
			t.Errorf("the other member reports %q, want nothing", cause)
		}
	})
}

func TestRequestedChecksAreFreshAndBounded(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		s := newDialScene(t, false)
		age := func() time.Duration {
			return time.Duration(*s.member.dv.State().Peers[0].NewConnectionAge * float64(time.Millisecond))
		}
		requestFor := func(d time.Duration) {
			const interval = 10 * time.Millisecond
			for range d / interval {
				s.member.dv.CheckConnections()
				time.Sleep(interval)
			}
		}

		s.dials.Store(0)
		requestFor(3 * dialRecheckInterval)
		if n := s.dials.Load(); n > 4 {
			t.Errorf("the member dialed %d times in three intervals, want at most 4", n)
		}
		if got := age(); got > dialRecheckInterval {
			t.Errorf("the result is %v old, want at most %v", got, dialRecheckInterval)
		}

		// A failure that is not reported yet must not count as a result.
		time.Sleep(2 * dialRecheckInterval)
		s.breakDials()
		requestFor(dialRecheckInterval)
		if got := age(); got < dialRecheckInterval {
			t.Errorf("the result is only %v old, although every later check has failed", got)
		}

		requestFor(dialFailuresToReport * dialRecheckInterval)
		if s.cause() == "" {
			t.Error("the fault is not reported")
		}
	})
}
