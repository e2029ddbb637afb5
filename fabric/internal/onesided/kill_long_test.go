//go:build long && linux

package onesided

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/raftdv/dv/fabric"
)

// manyKills is large enough that some kills interrupt a write.
const manyKills = 1000

func TestManyKilledWritersDoNotCorruptRing(t *testing.T) { killWriters(t, manyKills, time.Minute) }

// The test that kills writer processes must be able to fail. It must detect both a broken writer
// and a broken reader.
func TestRingCorruptionCheckDetectsInjectedBugs(t *testing.T) {
	for _, tc := range []struct {
		bug, mode string
		take      takeFunc
	}{
		{"valid word first", validFirstMode, realTake},
		{"no generation check", ringMode, takeAny},
	} {
		t.Run(tc.bug, func(t *testing.T) {
			rng := rand.New(rand.NewPCG(*killSeed, 2))
			for n := range manyKills {
				if _, err := killRing(t, tc.mode, tc.take, rng); err != nil {
					t.Logf("detected after %d kills: %v", n, err)
					return
				}
			}
			t.Errorf("the planted bug was not detected in %d kills", manyKills)
		})
	}
}

// takeAny is a deliberately broken reader that does not check a slot's generation, and so accepts
// stale content.
func takeAny(r *ringReader, buf []byte) (_, content []byte, err error) {
	word := r.validWord(r.tail)
	if word == 0 {
		return buf, nil, fabric.ErrShort
	}
	end, n := (int(r.tail%uint64(r.slots))+1)*r.slot, int(word>>32)
	buf = append(buf, r.mem[end-slotLen(n):end-validLen]...)
	if content, err = slotContent(buf, slotRef(word), uint32(n)); err == nil {
		r.tail++
	}
	return buf, content, err
}
