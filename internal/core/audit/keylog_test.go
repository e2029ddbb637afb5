package audit

import (
	"math/rand/v2"
	"testing"
)

func TestHeadDoesNotDependOnEarlierCalls(t *testing.T) {
	const statements = 3 * maxStatements
	rng := rand.New(rand.NewPCG(1, 1))
	log := keyLog{key: new(Key)}

	for _, number := range rng.Perm(statements) {
		s := new(Statement)
		s.Number = uint64(number + 1)
		s.hash = Hash{byte(number)}
		log.add(s)

		for _, last := range []uint64{statements, 0, s.Number, s.Number + 1, statements} {
			fresh := keyLog{key: log.key, statements: log.statements}
			want, _ := fresh.head(last)
			if got, _ := log.head(last); got != want {
				t.Fatalf("after statement %d, head(%d) = %v, want %v", s.Number, last, got, want)
			}
		}
	}
}
