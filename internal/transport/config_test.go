package transport

import (
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/etcd/peertest"
)

func TestLinkTimeoutsGrowWithTheSilenceThatIsAllowedToTheLeader(t *testing.T) {
	const s = time.Second
	explicit := mesh.Config{ControlTimeout: s / 2, AckTimeout: 9 * s}

	for name, c := range map[string]struct {
		cfg          Config
		control, ack time.Duration
	}{
		"defaults":         {control: s, ack: 2 * s},
		"short timeout":    {cfg: Config{ElectionTimeout: s / 2}, control: s, ack: 2 * s},
		"raised timeout":   {cfg: Config{ElectionTimeout: 3 * s / 2}, control: 3 * s / 2, ack: 3 * s},
		"long timeout":     {cfg: Config{ElectionTimeout: 50 * s}, control: 4 * s, ack: 4 * s},
		"early suspicion":  {cfg: Config{ElectionTimeout: 5 * s, SuspectAfter: s}, control: s, ack: 2 * s},
		"late suspicion":   {cfg: Config{SuspectAfter: 5 * s}, control: s, ack: 2 * s},
		"explicit network": {cfg: Config{ElectionTimeout: 5 * s, Network: explicit}, control: s / 2, ack: 9 * s},
	} {
		got := c.cfg.withDefaults().Network
		if got.ControlTimeout != c.control || got.AckTimeout != c.ack {
			t.Errorf("%s: ControlTimeout and AckTimeout are %v and %v, want %v and %v",
				name, got.ControlTimeout, got.AckTimeout, c.control, c.ack)
		}
	}
}

func TestRaisedElectionTimeoutKeepsLinksThroughALongerSilence(t *testing.T) {
	const silence = 3 * time.Second

	// The shorter timeout is the negative control.
	for _, timeout := range []time.Duration{time.Second, 5 * time.Second} {
		peertest.RunVirtual(t, timeout.String(), func(t *testing.T) {
			w := startProxied(t, 2, func(_ int, o *nodeOptions) {
				o.config.ElectionTimeout = timeout
				o.config.RequireFabric = true // With a fallback, every control stream survives this silence.
			})
			a, b := w.nodes[0], w.nodes[1]
			peer := a.dv.peer(b.id)
			a.raft.update(func() { clear(a.raft.unreachable) })

			w.cut(a, b, true)
			a.tr.Send([]*raftpb.Message{appendMsg(a.id, b.id, 1, "x")})
			time.Sleep(silence)

			tolerated := silence < timeout
			if connected := peer.links.Connected(); connected != tolerated {
				t.Errorf("Connected() = %v, want %v", connected, tolerated)
			}

			var lost bool
			a.raft.update(func() { lost = a.raft.unreachable[uint64(b.id)] > 0 })
			if lost == tolerated {
				t.Errorf("raft was told of a loss: %v, want %v", lost, !tolerated)
			}
		})
	}
}

func TestMemberWithLongTimeoutsSendsKeepAlivesThatSuitADefaultPeer(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		// Without Config.Members, the members publish no rows, which would count as keep-alives.
		nodes := startNodes(t, nodeOptions{}, nodeOptions{config: Config{ElectionTimeout: time.Minute}})
		peer := nodes[0].dv.peer(nodes[1].id)
		time.Sleep(time.Second)

		// A member takes a relayed stream for broken after half its default timeout.
		overdue := func() bool {
			last, timeout := peer.links.KeepAlive()
			return time.Since(last) >= timeout/2
		}
		if poll.Within(time.Minute, overdue) {
			t.Error("no keep-alive arrived for half of the control timeout")
		}
	})
}
