package metrics

import (
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/raftdv/status"
)

func TestDataFindingsAreExported(t *testing.T) {
	data := func() (*status.DataCheck, []fabric.MemberID) {
		findings := []status.DataCheckFinding{{Member: 1, Fault: status.DataDamaged}, {Member: 2, Fault: status.DataDisputed}}
		findings = append(findings, status.DataCheckFinding{Member: 1, Fault: status.DataUnfit})
		return &status.DataCheck{ComparedIndex: 7, ScrubPasses: 3, WithheldSnapshots: 4, Findings: findings}, []fabric.MemberID{1, 2}
	}
	reg := prometheus.NewRegistry()
	m, err := newWithSources(Config{Registry: reg, Local: 1, Links: func(func(string, fabric.StatsReporter)) {}, DataCheck: data})
	if err != nil {
		t.Fatal(err)
	}
	defer m.Close()

	text := scrape(t, reg)
	for _, want := range []string{
		`raftdv_data_check_wrong{fault="damaged",local="1",member="1"} 1`,
		`raftdv_data_check_wrong{fault="diverged",local="1",member="1"} 0`,
		`raftdv_data_check_wrong{fault="damaged",local="1",member="2"} 0`,
		`raftdv_data_check_unfit{local="1",member="1"} 1`,
		`raftdv_data_check_unfit{local="1",member="2"} 0`,
		`raftdv_data_check_withheld_snapshots_total{local="1"} 4`,
		`raftdv_data_check_disputed{local="1"} 1`,
		`raftdv_data_check_compared_index{local="1"} 7`,
		`raftdv_data_check_scrub_passes_total{local="1"} 3`,
	} {
		if !strings.Contains(text, want+"\n") {
			t.Errorf("%s is missing", want)
		}
	}
}
