//go:build e2e

package demo

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/integration/bench/clusterbench"
	"github.com/raftdv/dv/internal/dev/testenv"
)

// Members whose link is cut must communicate through a third member. The test tolerates an
// availability below the demo's goal, because a busy machine can cause that.
func TestCutLinkDemoShowsRelayedRoutes(t *testing.T) {
	var out strings.Builder
	err := Links(t.Context(), LinksConfig{Binary: etcdDV(t), Duration: 4 * time.Second}, &out)
	if err != nil && !errors.Is(err, clusterbench.ErrMissed) {
		t.Fatalf("%v\n%s", err, out.String())
	}
	if strings.Contains(out.String(), "SKIPPED") {
		testenv.SkipOrFail(t, out.String(), testenv.Bridges()...)
	}
	for _, want := range []string{"no stock etcd", "three members", "a chain", "halfway", ": relayed through m", "acknowledged writes read back"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("output does not contain %q:\n%s", want, out.String())
		}
	}
	t.Logf("%v\n%s", err, out.String())
}

// This is the negative control. With relays disabled, the peers must be reported as cut off.
func TestCutLinkDemoShowsUnreachablePeersWhenRelayingIsDisabled(t *testing.T) {
	var out strings.Builder
	err := Links(t.Context(), LinksConfig{Binary: etcdDV(t), Duration: 4 * time.Second, Args: []string{"--dv-disable=relays"}}, &out)
	if err != nil && !errors.Is(err, clusterbench.ErrMissed) {
		t.Fatalf("%v\n%s", err, out.String())
	}
	if strings.Contains(out.String(), "SKIPPED") {
		testenv.SkipOrFail(t, out.String(), testenv.Bridges()...)
	}
	if s := out.String(); strings.Contains(s, "relayed through") || !strings.Contains(s, "cut off (") {
		t.Errorf("%s", s)
	}
}
