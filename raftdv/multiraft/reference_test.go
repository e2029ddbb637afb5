package multiraft

import (
	"testing"
	"testing/synctest"

	"github.com/raftdv/dv/internal/dev/metricdoc"
)

func TestMetricsReferenceIsUpToDate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		host := newCluster(t, 1, func(*Config) {})[1].Host
		metricdoc.Compare(t, "../../docs/operators/metrics.md", metricdoc.Section{
			Title:     "Package multiraft",
			Collector: newCollector(host),
		})
	})
}
