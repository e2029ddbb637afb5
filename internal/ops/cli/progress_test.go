package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestProgressIsRewrittenAtIntervalsAndErased(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var terminal strings.Builder
		p := &Progress{terminal: &terminal}
		for done := range uint64(4) {
			p.Show(done, 4000, "from m1")
			time.Sleep(progressInterval / 2)
		}
		p.Erase()
		p.Erase()

		want := "0 B of 4.0 kB from m1" + eraseLine + "2 B of 4.0 kB from m1" + eraseLine
		if terminal.String() != want {
			t.Errorf("the terminal has got %q, want %q", terminal.String(), want)
		}
	})
}

func TestProgressStaysOutOfLogs(t *testing.T) {
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()

	p := NewProgress(log)
	p.Show(1, 2, "from m1")
	p.Erase()
	if content, _ := os.ReadFile(log.Name()); len(content) > 0 {
		t.Errorf("the log has %q", content)
	}
}
