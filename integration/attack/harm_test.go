package attack

import (
	"testing"

	"github.com/raftdv/dv/internal/core/audit/byzantine"
)

func TestCheckDemandsHarmUnlessTheAttackIsPrevented(t *testing.T) {
	a, err := byzantine.Find("stale-quorum-read")
	if err != nil {
		t.Fatal(err)
	}

	for _, strict := range []bool{false, true} {
		for _, stale := range []bool{false, true} {
			r := Result{Attack: a, Members: 3, Strict: strict, DV: &Trial{Changed: stale}}
			wantError := strict == stale
			if err := r.Check(); (err != nil) != wantError {
				t.Errorf("strict = %v, stale = %v: got error %v, want one = %v", strict, stale, err, wantError)
			}
		}
	}
}
