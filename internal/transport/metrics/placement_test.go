package metrics

import (
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/prometheus/common/expfmt"

	"github.com/raftdv/dv/raftdv/status"
)

func TestOwnFiguresOfPlacementAreExported(t *testing.T) {
	p := &status.Placement{
		Reason:    status.LeaderWasChosen,
		Transfers: 2,
		Voters:    []status.LeaderFigures{{Member: 1, Priority: -1, Distance: new(60.0)}, {Member: 2, Priority: 7}},
	}
	reg := prometheus.NewPedanticRegistry()
	m, err := newWithSources(Config{Registry: reg, Local: 1, Placement: func() *status.Placement { return p }})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()

	for name, want := range map[string]string{
		"raftdv_leader_chosen":                    "1",
		"raftdv_leader_priority":                  "-1",
		"raftdv_leader_distance_seconds":          "0.06",
		"raftdv_leader_placement_transfers_total": "2",
	} {
		text, err := testutil.CollectAndFormat(m, expfmt.TypeTextPlain, name)
		if err != nil || !strings.HasSuffix(string(text), name+`{local="1"} `+want+"\n") {
			t.Errorf("%s: got %q, %v, want only the value %s", name, text, err, want)
		}
	}
}
