package vm

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyMachineThatHangsWhileBootingIsStartedAgain(t *testing.T) {
	for _, c := range []struct {
		name      string
		hangs     int
		wantBoots int
		want      error
	}{
		{name: "a long program", wantBoots: 1},
		{name: "one hang", hangs: 1, wantBoots: 2},
		{name: "every boot hangs", hangs: maxBoots, wantBoots: maxBoots, want: errBootHangs},
	} {
		console := filepath.Join(t.TempDir(), "console")
		synctest.Test(t, func(t *testing.T) {
			boots := 0
			err := superviseBoot(t.Context(), console, func(ctx context.Context) error {
				boots++
				if boots > c.hangs {
					if err := os.WriteFile(console, []byte(readyLine+"\r\n"), 0o600); err != nil {
						return err
					}
				}

				select {
				case <-ctx.Done():
					return ctx.Err()
				case <-time.After(time.Hour):
					return nil
				}
			})

			if !errors.Is(err, c.want) || boots != c.wantBoots {
				t.Errorf("%s: %d boots and the error %v, want %d and %v", c.name, boots, err, c.wantBoots, c.want)
			}
		})
	}
}
