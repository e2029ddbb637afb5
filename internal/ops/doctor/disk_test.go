package doctor

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestPercentilesUseTheNearestRank(t *testing.T) {
	var times []time.Duration
	for i := range 200 {
		times = append(times, time.Duration(200-i)*time.Millisecond)
	}
	if got, want := summarize(times), (SyncLatency{Syncs: 200, P50: 100, P99: 198}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if got, want := summarize(times[:1]), (SyncLatency{Syncs: 1, P50: 1, P99: 1}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestDiskReportStatesTheGain(t *testing.T) {
	plain := SyncLatency{P50: 4}
	for want, r := range map[string]DiskReport{
		"75 % shorter":                       {Fills: true, Preallocated: plain, ZeroFilled: &SyncLatency{P50: 1}},
		"gains nothing":                      {Fills: true, Preallocated: plain, ZeroFilled: &SyncLatency{P50: 3.9}},
		"50 % longer":                        {Fills: true, Preallocated: plain, ZeroFilled: &SyncLatency{P50: 6}},
		"not fill WAL segments here: reason": {Reason: "reason", Preallocated: plain},
	} {
		var text strings.Builder
		if err := r.Write(&text); err != nil || !strings.Contains(text.String(), want) {
			t.Errorf("got error %v and this text, want %q in it:\n%s", err, want, &text)
		}
	}
}

func TestInterruptedMeasurementRemovesItsFiles(t *testing.T) {
	dir := t.TempDir()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := MeasureDisk(ctx, dir); !errors.Is(err, context.Canceled) {
		t.Errorf("got error %v, want context.Canceled", err)
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("the directory holds %v (error %v), want nothing", left, err)
	}
}

func TestMeasurementExplainsAnUnusableDirectory(t *testing.T) {
	cases := map[string]string{filepath.Join(t.TempDir(), "missing"): "name an existing directory", "disk.go": "is not a directory"}
	if _, err := os.Stat("/proc/self"); err == nil {
		cases["/proc"] = "cannot write to /proc" // Not even root can create a file there.
	}
	for dir, want := range cases {
		if _, err := MeasureDisk(t.Context(), dir); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got error %v, want %q in it", dir, err, want)
		}
	}
}
