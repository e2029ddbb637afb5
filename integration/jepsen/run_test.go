package jepsen

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/raftdv/dv/integration/jepsen/history"
)

func TestTerminalAndReportAgreeOnTimesOfFault(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var file bytes.Buffer
		var log strings.Builder
		r := recorder{history: history.NewWriter(&file), log: &log}
		for _, name := range []string{opStart, opHeal, opRead} {
			r.record(name, "kill leader", func(*history.Value) error {
				time.Sleep(time.Second)
				return nil
			})
		}

		ops, err := history.Read(&file)
		if err != nil {
			t.Fatal(err)
		}
		f := analyze(t.Context(), planned(t, 3, 1, "kill"), ops).Faults[0]
		wantText(t, log.String(), fmt.Sprintf("%.2f s start", f.Begin.Seconds()), fmt.Sprintf("%.2f s heal", f.Healed.Seconds()))
	})
}
