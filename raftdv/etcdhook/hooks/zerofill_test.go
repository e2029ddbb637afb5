package hooks

import (
	"io"
	"os"
	"path/filepath"
	"testing"

	"go.uber.org/goleak"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/raftdv/dv/raftdv/etcdhook"
)

func TestWALFillerFollowsItsFlagAndLogsItsDecisionOnce(t *testing.T) {
	defer goleak.VerifyNone(t, goleak.IgnoreCurrent())
	for setting, wantLines := range map[etcdhook.Switch]int{etcdhook.SwitchOn: 1, etcdhook.SwitchOff: 0} {
		reset(t)
		var s etcdhook.Settings
		if setting == etcdhook.SwitchOff {
			s.Disable = []etcdhook.Feature{etcdhook.WALZeroFill}
		}
		if err := etcdhook.Configure(s); err != nil {
			t.Fatal(err)
		}
		core, logs := observer.New(zap.InfoLevel)
		var filler WALFiller
		for range 2 {
			tail, err := os.Create(filepath.Join(t.TempDir(), "segment"))
			if err != nil {
				t.Fatal(err)
			}
			defer tail.Close()
			wrapped := filler.Start(zap.New(core), tail, 1<<20) != io.Writer(tail)
			if announced := logs.FilterMessage("filling WAL segments with zeros").Len() > 0; wrapped != announced {
				t.Errorf("%s: the segment is filled: %t, but the log says: %v", setting, wrapped, logs.All())
			}
		}
		if filler.Stop(); logs.Len() != wantLines {
			t.Errorf("%s: got log %v, want %d lines", setting, logs.All(), wantLines)
		}
	}
}
