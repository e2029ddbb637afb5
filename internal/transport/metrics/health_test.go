package metrics

import (
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/raftdv/status"
)

// exportHealth returns a registry to which member 1 exports h.
func exportHealth(t *testing.T, h *status.Health) *prometheus.Registry {
	t.Helper()
	reg := prometheus.NewPedanticRegistry()
	m, err := newWithSources(Config{
		Registry: reg,
		Local:    1,
		Links:    func(func(string, fabric.StatsReporter)) {},
		Health:   func() *status.Health { return h },
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(m.Close)
	return reg
}

func TestHealthOfAllMembersIsExported(t *testing.T) {
	reg := exportHealth(t, &status.Health{
		Leader:    1,
		Transfers: map[status.Cause]uint64{status.DiskSlow: 2},
		Members: []status.MemberHealth{
			{Member: 1, Name: "a", Sync: 2, CPUWait: 0.25, Loss: 0.125, LossyPeer: 2, LossyPeerName: "b"},
			{Member: 2, Name: "b", Cause: status.DiskHung, Impaired: true, Draining: true, DiskWait: 1500, Lag: 7},
			{Member: 3, Name: "c\xff"},
			{Member: 4, Name: "stock", Unmeasured: true},
			{Member: 5},
			{Member: 6, Name: "gone", Learner: true, Cause: status.Unreachable, Sync: 2},
		},
	})

	text := scrape(t, reg)
	for _, want := range []string{
		`cause{cause="disk hung",local="1",member="2",name="b"} 1`,
		`cause{cause="disk slow",local="1",member="2",name="b"} 0`,
		`cause{cause="unreachable",local="1",member="6",name="gone"} 1`,
		`impaired{local="1",member="2",name="b"} 1`,
		`impaired{local="1",member="3",name="c?"} 0`,
		`impaired{local="1",member="5",name="5"} 0`,
		`draining{local="1",member="2",name="b"} 1`,
		`sync_seconds{local="1",member="1",name="a"} 0.002`,
		`disk_wait_seconds{local="1",member="2",name="b"} 1.5`,
		`lag_entries{local="1",member="2",name="b"} 7`,
		`cpu_wait_ratio{local="1",member="1",name="a"} 0.25`,
		`loss_ratio{local="1",member="1",name="a",peer_name="b"} 0.125`,
		`leader_transfers_total{cause="disk slow",local="1"} 2`,
		`leader_transfers_total{cause="defragmenting",local="1"} 0`,
	} {
		if !strings.Contains(text, "raftdv_health_"+want+"\n") {
			t.Errorf("raftdv_health_%s is missing", want)
		}
	}

	for _, member := range []string{"4", "6"} {
		if strings.Contains(text, `raftdv_health_sync_seconds{local="1",member="`+member) {
			t.Errorf("member %s has a sync time, but no current measurement", member)
		}
	}

	problems, err := testutil.GatherAndLint(reg)
	if err != nil || len(problems) > 0 {
		t.Errorf("GatherAndLint() = %v, %v, want no problems", problems, err)
	}
}

func TestToleratedFailuresCountOnlyWhatIsKnownToWork(t *testing.T) {
	lose := func(share float64) func(*status.Health) {
		return func(h *status.Health) {
			h.Members[2].Loss = share
			h.Members[2].LossyPeer = 2
		}
	}

	for name, tc := range map[string]struct {
		change func(*status.Health)
		want   string
	}{
		"healthy":       {change: func(*status.Health) {}, want: "1"},
		"relayed link":  {change: func(h *status.Health) { h.Links = h.Links[1:] }, want: "0"},
		"stalled apply": {change: func(h *status.Health) { h.Members[2].Cause = status.ApplyStalled }, want: "0"},
		"stock voter":   {change: func(h *status.Health) { h.Members[2].Unmeasured = true }},
		"no link table": {change: func(h *status.Health) { h.Links = nil }},
		"mild loss":     {change: lose(0.05), want: "1"},
		"heavy loss":    {change: lose(0.6), want: "0"},
	} {
		h := &status.Health{
			Leader:  1,
			Members: []status.MemberHealth{{Member: 1}, {Member: 2}, {Member: 3}},
			Links:   [][2]fabric.MemberID{{3, 2}, {1, 2}, {1, 3}},
		}
		tc.change(h)

		_, rest, _ := strings.Cut(scrape(t, exportHealth(t, h)), `raftdv_health_tolerated_failures{local="1"} `)
		if got, _, _ := strings.Cut(rest, "\n"); got != tc.want {
			t.Errorf("%s: the series has the value %q, want %q", name, got, tc.want)
		}
	}
}

func TestUnknownHealthIsNotExported(t *testing.T) {
	for _, h := range []*status.Health{nil, {}} {
		if found := familiesOf(t, exportHealth(t, h), "raftdv_health_"); len(found) > 0 {
			t.Errorf("the health %v is exported as %v", h, names(found))
		}
	}
}
