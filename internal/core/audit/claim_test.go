package audit

import "testing"

// An auditor that assumed an order would suspect an honest member of having skipped a signature.
func TestEndorsementHasNoOrderAmongTheClaimsOfItsTerm(t *testing.T) {
	endorsement := &Claim{Kind: Endorsement, Term: 5, First: 2, Last: 2}

	for _, other := range []*Claim{
		{Kind: Vote, Term: 5},
		{Kind: Log, Term: 5, First: 1, Last: 1},
		{Kind: Log, Term: 5, First: 9, Last: 9},
	} {
		if other.precedes(endorsement) || endorsement.precedes(other) {
			t.Errorf("%+v is ordered relative to an endorsement of its term", other)
		}
	}
}
