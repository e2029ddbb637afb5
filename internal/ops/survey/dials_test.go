package survey

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/raftdv/dv/raftdv/status"
)

const expired = "x509: certificate has expired"

// failDials returns an edit by which the first member of each pair cannot open new connections to the second.
func failDials(failing ...pair) func(int, *Answer) { return failDialsWith(expired, failing...) }

// failDialsWith is like failDials, but with the given cause.
func failDialsWith(cause string, failing ...pair) func(int, *Answer) {
	return func(member int, a *Answer) {
		for _, state := range a.States {
			for i, p := range state.Peers {
				if slices.ContainsFunc(failing, func(f pair) bool { return f[0] == member && idOf(f[1]) == p.Member }) {
					state.Peers[i].NewConnectionError = cause
				}
			}
		}
	}
}

// breakFilesOfLeader is an edit by which m1 reports that its TLS files would not work after a restart.
func breakFilesOfLeader(member int, a *Answer) {
	if member != 1 {
		return
	}
	for i := range a.States[0].Peers {
		p := &a.States[0].Peers[i]
		p.NewConnectionError = "unknown authority"
		p.OnlyAfterRestart = true
	}
}

func TestOnlyMembersThatCouldNotReturnAreKeptFromStopping(t *testing.T) {
	for name, tc := range map[string]struct {
		scene scene
		want  string // "cannot open new connections to" is shortened to ">"
	}{
		"all new connections fail": {
			scene: scene{edit: failDials(pair{1, 2}, pair{1, 3}, pair{2, 1}, pair{2, 3}, pair{3, 1}, pair{3, 2})},
			want:  "degraded, tolerates 1, may stop [] | m1 > m2 and m3 | m2 > m1 and m3 | m3 > m1 and m2",
		},
		"a follower admits none, and may succeed the leader": {
			scene: scene{edit: failDials(pair{1, 3}, pair{2, 3})},
			want:  "degraded, tolerates 1, may stop [m2] | m1 > m3 | m2 > m3",
		},
		"a follower resolves no names": {
			scene: scene{edit: failDials(pair{3, 1}, pair{3, 2})},
			want:  "degraded, tolerates 1, may stop [m2] | m3 > m1 and m2",
		},
		"a stock follower admits none": {
			scene: scene{stock: []int{3}, edit: failDials(pair{1, 3}, pair{2, 3})},
			want:  "degraded, tolerates 1, may stop [m2] | m1 > m3 | m2 > m3",
		},
		"a follower could reach only the leader": {
			scene: scene{size: 5, edit: failDials(pair{5, 2}, pair{5, 3}, pair{5, 4})},
			want:  "degraded, tolerates 2, may stop [m1, m2, m3 and m4] | m5 > m2, m3 and m4",
		},
		"a learner blocks only itself": {
			scene: scene{size: 4, learners: []int{4}, edit: failDials(pair{1, 4})},
			want:  "degraded, tolerates 1, may stop [m1, m2 and m3] | m1 > m4",
		},
		"a dead member has no second problem": {
			scene: scene{size: 5, dead: []int{5}, edit: failDials(pair{1, 5}, pair{2, 5})},
			want:  "degraded, tolerates 1, may stop [m1, m2, m3, m4 and m5] | m5: unreachable",
		},
		"a member that is behind may still catch up": {
			scene: scene{stuck: []int{3}, edit: failDials(pair{3, 1})},
			want:  "degraded, tolerates 0, may stop [] | m3: behind | m3 > m1",
		},
		"a member that is cut off may stop": {
			scene: scene{causes: map[int]status.Cause{3: status.CutOff}, edit: failDials(pair{3, 1})},
			want:  "degraded, tolerates 0, may stop [m3] | m3: cut off",
		},
		"a wrong CA file concerns only its member": {
			scene: scene{edit: breakFilesOfLeader},
			want:  "degraded, tolerates 1, may stop [m2 and m3] | m1 could not connect to m2 and m3 after a restart",
		},
		"a relay cannot reconnect with the leader": {
			scene: scene{relayed: []pair{{1, 2}, {2, 1}}, edit: failDials(pair{3, 1}, pair{1, 2})},
			want:  "degraded, tolerates 0, may stop [] | the link between m1 and m2 is cut | m3 > m1",
		},
	} {
		t.Run(name, func(t *testing.T) {
			got := strings.ReplaceAll(summarize(tc.scene.assess()), "cannot open new connections to", ">")
			if got != tc.want {
				t.Errorf("the assessment is\n%s\nwant\n%s", got, tc.want)
			}
		})
	}
}

func TestRefusalToStopGivesTheCauseAndTheWayToProceed(t *testing.T) {
	s := scene{edit: failDials(pair{1, 2})}
	a := s.assess()
	if detail := a.Problems[0].Detail; detail != expired {
		t.Errorf("the detail of the problem is %q, want %q", detail, expired)
	}

	err := a.CheckStop("m2")
	if err == nil || errors.Is(err, ErrFinal) {
		t.Fatalf("CheckStop returned %v, want a refusal that a repair can end", err)
	}
	for _, want := range []string{"m1 cannot open new connections to m2", expired, "If the restart is the repair"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("the refusal %q lacks %q", err, want)
		}
	}
}

func TestRestartIsNeverSuggestedWhileTLSFilesAreWrong(t *testing.T) {
	s := scene{edit: func(member int, a *Answer) {
		breakFilesOfLeader(member, a)
		failDials(pair{1, 2})(member, a)
		if member == 1 {
			a.States[0].Peers[0].OnlyAfterRestart = false
		}
	}}

	err := s.assess().CheckStop("m1")
	if err == nil || !strings.Contains(err.Error(), "Repair its TLS files") {
		t.Errorf("CheckStop returned %v, want the advice to repair the files", err)
	}
}

func TestRestartIsNotSuggestedIfPeersRejectTheCertificate(t *testing.T) {
	rejection := &tls.CertificateVerificationError{Err: x509.UnknownAuthorityError{}}

	for name, tc := range map[string]struct {
		size      int
		rejecting []pair
		want      string // in the refusal to stop m3
	}{
		"all certificates are from a CA that no member has loaded": {
			rejecting: []pair{{1, 2}, {1, 3}, {2, 1}, {2, 3}, {3, 1}, {3, 2}},
			want:      "a restart does not change that",
		},
		"only the member itself has not loaded the CA": {
			rejecting: []pair{{3, 1}, {3, 2}},
			want:      "If the restart is the repair",
		},
		"a majority has loaded the CA": {
			size:      5,
			rejecting: []pair{{3, 1}, {3, 2}, {3, 4}, {3, 5}, {4, 1}, {4, 2}, {4, 3}, {4, 5}},
			want:      "If the restart is the repair",
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := scene{size: tc.size, edit: failDialsWith(rejection.Error(), tc.rejecting...)}

			err := s.assess().CheckStop("m3")
			if err == nil || !strings.Contains(err.Error(), tc.want) {
				t.Errorf("CheckStop returned %v, want a refusal with %q", err, tc.want)
			}
		})
	}
}
