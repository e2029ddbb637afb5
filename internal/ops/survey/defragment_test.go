package survey

import (
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/raftdv/status"
)

// withDownload lets m2 send a snapshot to a client that has accepted nothing for some time.
func withDownload(wait time.Duration) func(int, *Answer) {
	return func(i int, a *Answer) {
		if i == 2 {
			a.States[0].Downloads = []status.Download{{
				Client:     "192.0.2.1:4711",
				CommonName: "nightly\x1b[2J",
				Sent:       3 * megabyte,
				Size:       20 * megabyte,
				Wait:       float64(wait.Milliseconds()),
			}}
		}
	}
}

func TestDownloadThatBlocksDefragmentationIsNamedWithItsClient(t *testing.T) {
	const download = `the download of a snapshot by 192.0.2.1:4711 (certificate "nightly[2J"), which has `
	defragmenting := map[int]status.Cause{2: status.Defragmenting}

	for name, tc := range map[string]struct {
		scene        scene
		verdict      Verdict
		text, advice string
	}{
		"stalled": {
			scene:   scene{edit: withDownload(25 * time.Second), causes: defragmenting},
			verdict: Degraded,
			text:    "m2: defragmenting: it waits for " + download + "been stalled at 3.0 MB of 20 MB for 25s",
			advice:  "End that client",
		},
		"slow": {
			scene:   scene{edit: withDownload(time.Second), causes: defragmenting},
			verdict: Degraded,
			text:    "m2: defragmenting: it waits for " + download + "reached 3.0 MB of 20 MB",
			advice:  "Wait for both",
		},
		"only the peers answer": {
			scene:   scene{hidden: []int{2}, causes: defragmenting},
			verdict: Degraded,
			text:    "m2: defragmenting",
			advice:  "download of a snapshot",
		},
		"no defragmentation yet": {
			scene:   scene{edit: withDownload(StalledAfter)},
			verdict: Healthy,
			text: "a backup of m2 has stalled: the member keeps its database open for " + download +
				"been stalled at 3.0 MB of 20 MB for 10s",
			advice: "Do not defragment",
		},
	} {
		a := tc.scene.assess()
		if a.Verdict != tc.verdict || len(a.Problems) != 1 {
			t.Errorf("%s: the assessment is %s, want %s with one problem", name, summarize(a), tc.verdict)
		} else if p := a.Problems[0]; p.Text() != tc.text || !strings.Contains(p.Advice, tc.advice) {
			t.Errorf("%s: the problem is\n%s\n%s\nwant\n%s\n%s", name, p.Text(), p.Advice, tc.text, tc.advice)
		}
	}
}

func TestRunningDownloadIsOnlyCaveat(t *testing.T) {
	s := scene{edit: withDownload(StalledAfter - time.Millisecond)}
	a := s.assess()
	if got, want := summarize(a), "healthy, tolerates 1, may stop [m1, m2 and m3]"; got != want {
		t.Errorf("the assessment is %s, want %s", got, want)
	}
	if caveats := a.StopCaveats("m2"); len(caveats) != 1 || !strings.Contains(caveats[0], "192.0.2.1:4711") {
		t.Errorf("the caveats are %q, want one that names the client", caveats)
	}
}
