package ordered

import (
	"errors"
	"maps"
	"testing"
	"testing/synctest"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/raftdv/dv/fabric"
)

// checkMetric compares the values of a metric, keyed by the label local, with want.
func checkMetric(t *testing.T, registry *prometheus.Registry, name string, want map[string]float64) {
	t.Helper()
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}

	got := map[string]float64{}
	for _, f := range families {
		if f.GetName() != name {
			continue
		}
		for _, m := range f.GetMetric() {
			got[m.GetLabel()[0].GetValue()] = m.GetGauge().GetValue() + m.GetCounter().GetValue()
		}
	}
	if !maps.Equal(got, want) {
		t.Errorf("%s = %v, want %v", name, got, want)
	}
}

func TestGroupMetricsArePerMemberAndEndWithClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		registry := prometheus.NewPedanticRegistry()
		all := openCounters(newTestGroups(t, inMemory, 3), func(cfg *Config) { cfg.Registerer = registry })
		all[0].add(t, 5)
		waitForCount(t, 5, all...)
		checkMetric(t, registry, "raftdv_ordered_delivered_messages_total", map[string]float64{"1": 5, "2": 5, "3": 5})

		all[2].stop()
		waitForView(t, all[0].Group, 2)
		waitForView(t, all[1].Group, 2)
		checkMetric(t, registry, "raftdv_ordered_ready", map[string]float64{"1": 1, "2": 1})
		checkMetric(t, registry, "raftdv_ordered_view_members", map[string]float64{"1": 2, "2": 2})
		checkMetric(t, registry, "raftdv_ordered_voters", map[string]float64{"1": 3, "2": 3})
	})
}

func TestGroupThatFailsToOpenLeavesTheRegistryUnchanged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		registry := prometheus.NewPedanticRegistry()
		openCounters(newTestGroups(t, inMemory, 1), func(cfg *Config) { cfg.Registerer = registry })

		errNoPort := errors.New("no port")
		open := func(id fabric.MemberID) error {
			_, err := Open(Config{
				ID:         id,
				Dir:        t.TempDir(),
				Attach:     func(fabric.Handler, uint64) (fabric.Port, error) { return nil, errNoPort },
				Registerer: registry,
			})
			return err
		}
		if err := open(1); !errors.As(err, &prometheus.AlreadyRegisteredError{}) {
			t.Errorf("Open() with a registered ID = %v, want an AlreadyRegisteredError", err)
		}
		if err := open(2); !errors.Is(err, errNoPort) {
			t.Errorf("Open() = %v, want %v", err, errNoPort)
		}

		checkMetric(t, registry, "raftdv_ordered_voters", map[string]float64{"1": 1})
	})
}
