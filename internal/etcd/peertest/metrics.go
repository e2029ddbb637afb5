package peertest

import (
	"fmt"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/common/expfmt"
)

// Scrape returns the process's metrics in the Prometheus text format.
func Scrape(t *testing.T) string {
	t.Helper()
	families, err := prometheus.DefaultGatherer.Gather()
	if err != nil {
		t.Fatal(err)
	}

	var text strings.Builder
	for _, f := range families {
		if _, err := expfmt.MetricFamilyToText(&text, f); err != nil {
			t.Fatal(err)
		}
	}
	return text.String()
}

// Metric returns the value of a series in the process's metrics.
func Metric(t *testing.T, series string) (n int) {
	t.Helper()
	_, rest, _ := strings.Cut(Scrape(t), series)
	if _, err := fmt.Sscan(rest, &n); err != nil {
		t.Fatalf("read %s: %v", series, err)
	}
	return n
}
