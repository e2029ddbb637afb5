package version

import (
	"runtime/debug"
	"testing"
)

func TestVersionDefaultsToDevel(t *testing.T) {
	for recorded, want := range map[string]string{"v1.2.3": "v1.2.3", "(devel)": devel, "": devel} {
		if got := fromBuildInfo(&debug.BuildInfo{Main: debug.Module{Version: recorded}}); got != want {
			t.Errorf("fromBuildInfo(%q) = %q, want %q", recorded, got, want)
		}
	}
}

func TestVersionIsNeverEmpty(t *testing.T) {
	if Version() == "" {
		t.Error("Version() is empty")
	}
}
