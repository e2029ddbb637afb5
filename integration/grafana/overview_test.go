//go:build long

package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/sys/unix"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/integration/rig/fault"
	"github.com/raftdv/dv/integration/rig/netns"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/testenv"
)

// A screen holds what each open panel of the overview shows at one moment, by the panel's title.
type screen map[string]string

// A stage is a cluster whose network and disks can fail. Its first member leads.
type stage struct {
	*watched
	network *netns.Emulated
	disks   [3]fault.SyncGate
}

// situations lists what the overview must tell apart. In want, which holds the top row, M1 to M3 stand for
// the names of the members.
var situations = map[string]struct {
	do   func(*stage)
	want screen
	// planted holds a plausible but wrong query for some panels, which the check must reject.
	planted map[string]string
}{
	"healthy": {
		do: func(*stage) {},
		want: screen{
			"Writes":             "succeed (green)",
			"Leader":             "M1 (green)",
			"Failures tolerated": "1 (green)",
			"At fault":           "nobody; all members are: healthy (green)",
			"Members":            "etcd-dv: 3 (blue)",
		},
	},
	"swap in progress": {
		do: func(s *stage) { s.runStock(1, 2) },
		want: screen{
			"Writes":             "succeed (green)",
			"Leader":             "M1 (green)",
			"Failures tolerated": "1 (green)",
			"At fault":           "nobody; all members are: healthy (green)",
			"Members":            "etcd-dv: 1 (blue); stock etcd: 2 (blue)",
		},
		planted: map[string]string{"Failures tolerated": `min(raftdv_health_tolerated_failures)`},
	},
	"isolated member": {
		do: func(s *stage) { s.isolate(2) },
		want: screen{
			"Writes":             "some fail (orange)",
			"Leader":             "M1 (green)",
			"Failures tolerated": "none (orange)",
			"At fault":           "M3: cut off (red)",
			"Members":            "etcd-dv: 3 (blue)",
		},
		planted: map[string]string{
			"At fault": named(membersAt(firstFinding, `raftdv_health_cause{cause="unreachable"} == 1`), "member"),
		},
	},
	"only etcd-dv member isolated during a swap": {
		do: func(s *stage) {
			s.runStock(1, 0)
			s.lead(0)
			s.isolate(2)
		},
		want: screen{
			"Writes":             "some fail (orange)",
			"Leader":             "M1 (green)",
			"Failures tolerated": "none (orange)",
			"At fault":           "M3: cut off (red)",
			"Members":            "etcd-dv: 1 (blue); stock etcd: 2 (blue)",
		},
	},
	"slow disk": {
		do: func(s *stage) { s.disks[1].SlowDown(300 * time.Millisecond) },
		want: screen{
			"Writes":             "succeed (green)",
			"Leader":             "M1 (green)",
			"Failures tolerated": "1 (green)",
			"At fault":           "M2: disk slow (orange)",
			"Members":            "etcd-dv: 3 (blue)",
		},
	},
	"lost quorum": {
		do: func(s *stage) {
			s.Members()[0].Kill()
			s.Members()[2].Kill()
		},
		want: screen{
			"Writes":             "fail (red)",
			"Leader":             "none (red)",
			"Failures tolerated": "quorum lost (red)",
			"At fault":           "M1: unreachable (red); M3: unreachable (red)",
			"Members":            "etcd-dv: 1 (blue)",
		},
		planted: map[string]string{
			"Failures tolerated": `min(raftdv_health_tolerated_failures)`,
			"At fault":           named(findingIndex(), "member"),
		},
	},
	"database full": {
		do: (*stage).raiseQuotaAlarm,
		want: screen{
			"Writes":             "some fail (orange)",
			"Leader":             "M1 (green)",
			"Failures tolerated": "1 (green)",
		},
	},
}

func TestOverviewTellsSituationsApart(t *testing.T) {
	var overview imported
	if err := json.Unmarshal(must(os.ReadFile("dashboards/raftdv-overview.json"))(t), &overview); err != nil {
		t.Fatal(err)
	}

	for name, situation := range situations {
		t.Run(name, func(t *testing.T) {
			s := newStage(t)
			situation.do(s)

			got := s.awaitScreen(&overview, situation.want)
			for _, p := range overview.Panels {
				if p.Type != "row" {
					t.Logf("%s = %s", p.Title, got[p.Title])
				}
			}

			isWell := strings.HasPrefix(situation.want["At fault"], "nobody")
			if all := fmt.Sprint(got); isWell && (strings.Contains(all, "(red)") || strings.Contains(all, "(orange)")) {
				t.Errorf("a cluster without a fault shows a warning color: %s", all)
			}

			for _, p := range overview.Panels {
				expr, isPlanted := situation.planted[p.Title]
				if !isPlanted {
					continue
				}

				p.Targets = []target{{Expr: shipped.expand(expr), LegendFormat: p.Targets[0].LegendFormat}}
				wrong := maps.Clone(got)
				wrong[p.Title] = s.render(p, s.choose(&overview))
				if s.compare(wrong, situation.want) == nil {
					t.Errorf("the check wrongly accepted the query %s in the panel %q", expr, p.Title)
				}
			}
		})
	}
}

func newStage(t *testing.T) *stage {
	testenv.Require(t, append(testenv.TUN(), testenv.Kernel(5, 8))...)
	s := &stage{network: must(netns.NewEmulated(t.Context(), 3))(t)}
	t.Cleanup(func() { s.network.Close() })

	s.watched = watch(t, cluster.Config{Placement: func(i int, dir string) (cluster.Placement, error) {
		placement, err := s.network.Placement(i, dir)
		if i == 1 && err == nil {
			placement.Prepare = func() error {
				return errors.Join(unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0), s.disks[i].Intercept())
			}
		}
		return placement, err
	}})
	t.Cleanup(s.disks[1].Resume)

	s.lead(0)
	return s
}

func (s *stage) lead(i int) {
	poll.NoError(s.t, "leadership has moved", func() error { return s.MoveLeader(s.t.Context(), s.Members()[i]) })
}

func (s *stage) isolate(i int) {
	s.network.Set(netns.Shape{Loss: 100}, netns.Around(i, len(s.Members()))...)
}

func (s *stage) raiseQuotaAlarm() {
	c := must(s.Members()[0].Client())(s.t)
	defer c.Close()

	alarm := &etcdserverpb.AlarmRequest{
		Action:   etcdserverpb.AlarmRequest_ACTIVATE,
		Alarm:    etcdserverpb.AlarmType_NOSPACE,
		MemberID: must(s.Members()[0].Status(s.t.Context()))(s.t).Header.MemberId,
	}
	must(etcdserverpb.NewMaintenanceClient(c.ActiveConnection()).Alarm(s.t.Context(), alarm))(s.t)
}

// runStock restarts some members as stock etcd, one after another.
func (s *stage) runStock(members ...int) {
	stock := must(cluster.Build(s.t.Context(), cluster.Etcd))(s.t)
	for _, i := range members {
		m := s.Members()[i]
		m.Stop()
		m.SetBinary(stock)
		s.restart(m)
	}
}

// awaitScreen waits until the overview has shown want for longer than the window of its rates.
func (s *stage) awaitScreen(overview *imported, want screen) screen {
	vars := s.choose(overview)
	var got screen
	since := time.Now()

	poll.NoError(s.t, "the overview is as expected", func() error {
		got = screen{}
		for _, p := range overview.Panels {
			if p.Type != "row" {
				got[p.Title] = s.render(p, vars)
			}
		}

		if err := s.compare(got, want); err != nil {
			since = time.Now()
			return err
		}
		if time.Since(since) < rateInterval+steadyFor {
			return errors.New("the screen has only just appeared")
		}
		return nil
	})
	return got
}

// compare returns an error for each panel in want that shows something else.
func (s *stage) compare(got, want screen) error {
	members := s.Members()
	names := strings.NewReplacer("M1", members[0].Name, "M2", members[1].Name, "M3", members[2].Name)

	var errs []error
	for _, title := range slices.Sorted(maps.Keys(want)) {
		if text := names.Replace(want[title]); got[title] != text {
			errs = append(errs, fmt.Errorf("the panel %q shows %q, want %q", title, got[title], text))
		}
	}
	return errors.Join(errs...)
}

// render returns the current values of a panel, with the texts and colors that its JSON gives them.
func (s *stage) render(p importedPanel, vars variables) string {
	var shown []string
	for _, q := range p.Targets {
		var data struct{ Result model.Vector }
		s.must(s.get("query", url.Values{"query": {vars.fill(q.Expr)}}, &data))

		for _, sample := range data.Result {
			if !math.IsNaN(float64(sample.Value)) {
				name := must(q.legend(sample.Metric))(s.t)
				shown = append(shown, p.text(name, float64(sample.Value)))
			}
		}
	}

	if len(shown) == 0 {
		return "no data"
	}
	slices.Sort(shown)
	return strings.Join(shown, "; ")
}

// text returns how the panel shows one value of the series with the given name.
func (p importedPanel) text(name string, value float64) string {
	defaults := p.FieldConfig.Defaults
	if p.Type == "timeseries" {
		return fmt.Sprintf("%s: %.3g %s", name, value, defaults.Unit)
	}

	text := strconv.Itoa(int(value))
	color := ""
	for _, step := range defaults.Thresholds.Steps {
		if step.Value == nil || value >= *step.Value {
			color = step.Color
		}
	}
	for _, mapping := range defaults.Mappings {
		if state, ok := mapping.Options[text]; ok {
			text = state.Text
			color = state.Color
		}
	}

	switch p.Options.TextMode {
	case "value":
		return fmt.Sprintf("%s (%s)", text, color)
	case "name":
		return fmt.Sprintf("%s (%s)", name, color)
	}
	return fmt.Sprintf("%s: %s (%s)", name, text, color)
}
