package etcdhook

import (
	"errors"
	"strings"
	"testing"

	"github.com/raftdv/dv/internal/base/version"
	"github.com/raftdv/dv/internal/etcd/process"
)

// reset pretends for the duration of a test that the patched server is linked in, and clears its settings afterwards.
func reset(t *testing.T) {
	version.SetPatchedServer("v3.7.0")
	t.Cleanup(func() {
		version.SetPatchedServer("")
		process.Reset()
	})
}

func TestConfigureRejectsInvalidSettingsAndChangesNothing(t *testing.T) {
	reset(t)
	if err := Configure(Settings{Mode: ModeOff}); err != nil {
		t.Fatal(err)
	}
	if err := Configure(Settings{Mode: "x"}); err == nil {
		t.Error("Configure() accepted an invalid mode")
	}
	if s, err := process.Current(); err != nil || !s.Off {
		t.Errorf("process.Current() = %+v, %v, want mode off", s, err)
	}
}

// This test binary does not link the patched server.
func TestConfigureFailsWithoutThePatch(t *testing.T) {
	for _, mode := range []Mode{ModeAuto, "x", ModeOff} {
		err := Configure(Settings{Mode: mode})
		if !errors.Is(err, ErrNotPatched) || !strings.Contains(err.Error(), "go build -modfile") {
			t.Fatalf("Configure() in mode %s = %v, want ErrNotPatched with the remedy", mode, err)
		}
		if mode == "x" && !strings.Contains(err.Error(), "dv-mode") {
			t.Errorf("Configure() = %v, want the invalid mode reported too", err)
		}
	}
	if !process.Enabled() {
		t.Error("the settings were stored")
	}
	process.Reset()
}

func TestEnvironmentAppliesWithoutConfigure(t *testing.T) {
	reset(t)
	t.Setenv("ETCD_DV_MODE", "off")
	if s, err := process.Current(); err != nil || !s.Off {
		t.Errorf("process.Current() = %+v, %v, want mode off", s, err)
	}
	if err := Configure(Settings{Mode: ModeAuto}); err != nil {
		t.Fatal(err)
	}
	if s, err := process.Current(); err != nil || s.Off {
		t.Errorf("process.Current() = %+v, %v, want Configure to override the environment", s, err)
	}
}
