package revindex

import (
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

const second = int64(time.Second)

// simulate runs a member through slow reads, partitions, clock steps, suspensions and crashes. It
// returns the number of lookups that had an answer, and an error if an answer was wrong.
func simulate(seed uint64, bug string) (answered int, err error) {
	rng := rand.New(rand.NewPCG(seed, 0))
	var writes []int64 // the true time of each write
	for at := int64(0); len(writes) < 1000; writes = append(writes, at) {
		at += rng.Int64N(second << rng.IntN(4))
	}
	revisionAt := func(t int64) int64 {
		n, _ := slices.BinarySearch(writes, t+1)
		return int64(n) + 1
	}
	var x index
	var now, skew, suspended int64
	file := x.encode(1, 1)
	clock := func() instant {
		c := instant{now + skew, now - suspended}
		if bug != "steps are ignored" && x.observe(c) {
			file = x.encode(1, 1)
		}
		return c
	}
	for range 300 {
		began, start := now, clock()
		now += 1 + rng.Int64N(second/10)
		switch d := rng.Int64N(8 * second); rng.IntN(100) {
		case 0:
			skew += d - 4*second
		case 1:
			now, suspended = now+d, suspended+d
		case 2, 3: // The member is paused or catches up during the read.
			now += d
		case 4, 5: // The read fails.
			now += d
			continue
		case 6: // The member crashes.
			now += d
			suspended = now
			x, _ = decode(file, 1, 1, instant{now + skew, 0})
			continue
		case 7, 8, 9, 10:
			file = x.encode(1, 1)
		}
		revision, end := revisionAt(began+rng.Int64N(now-began)), clock()
		switch bug {
		case "reads are stale":
			revision = revisionAt(began - second)
		case "reads take no time":
			start = end
		}
		x.add(revision, start, end)
		now += second

		age := rng.Int64N(now) >> rng.IntN(5)
		r, err := Snapshot{Now: clock().wall, Entries: x.entries}.Lookup(time.Duration(age), time.Duration(age))
		if err != nil {
			continue
		}
		answered++
		if want := revisionAt(now - age); want < r.Low || want > r.High {
			return answered, fmt.Errorf("seed %d: range %v lacks revision %d", seed, r, want)
		}
	}
	return answered, nil
}

func TestRangeContainsTrueRevisionUnlessBugIsPlanted(t *testing.T) {
	const seeds = 200
	for _, bug := range []string{"", "steps are ignored", "reads are stale", "reads take no time"} {
		var err error
		var n, total int
		for seed := uint64(0); seed < seeds && err == nil; seed++ {
			n, err = simulate(seed, bug)
			total += n
		}
		if (err == nil) != (bug == "") {
			t.Errorf("with bug %q, the check returned %v", bug, err)
		}
		if bug == "" && total < seeds*100 {
			t.Errorf("only %d lookups had an answer", total)
		}
	}
}

func TestLookupReturnsRangeOrReason(t *testing.T) {
	for _, c := range []struct {
		at, compacted int64
		want          Range
		err           error
	}{
		{at: 5, err: ErrTooOld},
		{at: 100 - math.MaxInt64/second, err: ErrTooOld},
		{at: 15, want: Range{3, 3, 0}},
		{at: 21, want: Range{3, 7, time.Second}},
		{at: 50, err: ErrGap},
		{at: 95, err: ErrTooRecent},
		{at: 5, compacted: 9, err: ErrCompacted},
		{at: 21, compacted: 5, err: ErrCompacted},
		{at: 25, compacted: 7, want: Range{7, 7, 0}},
	} {
		x := index{entries: []Entry{{3, 10 * second, 20 * second}, {7, 22 * second, 30 * second}, {9, 80 * second, 90 * second}}}
		x.trim(c.compacted)
		age := time.Duration((100 - c.at) * second)
		got, err := Snapshot{Now: 100 * second, Compacted: c.compacted, Entries: x.entries}.Lookup(age, age)
		if got != c.want || !errors.Is(err, c.err) {
			t.Errorf("%+v: got %v, %v", c, got, err)
		}
	}
}

func TestBusyDayFitsIndexWithoutGapsAndIsTrimmed(t *testing.T) {
	const day = 24 * 3600
	var x index
	for i := int64(1); i <= day; i++ {
		at := instant{i * second, i * second}
		if x.add(i, at, at); len(x.entries) > maxEntries {
			t.Fatalf("the index has %d entries", len(x.entries))
		}
	}
	for age := int64(1); age < day-100; age += 97 {
		d := time.Duration(age * second)
		r, err := Snapshot{Now: day * second, Entries: x.entries}.Lookup(d, d)
		if err != nil || r.Low > day-age || r.High < day-age || r.High-r.Low > 2+2*age/thinningRatio {
			t.Fatalf("Lookup(%v) = %v, %v, want a narrow range around %d", d, r, err, day-age)
		}
	}
	if x.trim(day); len(x.entries) != 2 {
		t.Errorf("%d entries remain after a full compaction, want 2", len(x.entries))
	}
}

func TestDecodeRejectsUnusableFiles(t *testing.T) {
	x := index{entries: []Entry{{3, 10, 20}}}
	good := x.encode(1, 2)
	accepts := func(b []byte, cluster, member uint64, wall int64) bool {
		_, err := decode(b, cluster, member, instant{wall: wall})
		return err == nil
	}
	if !accepts(good, 1, 2, 30) {
		t.Fatal("a valid file was rejected")
	}
	if accepts(good, 9, 2, 30) || accepts(good, 1, 9, 30) || accepts(good, 1, 2, 15) {
		t.Error("a file from another cluster, another member or the future was accepted")
	}
	for i := range good {
		flipped := slices.Clone(good)
		flipped[i] ^= 1
		if accepts(flipped, 1, 2, 30) || accepts(good[:i], 1, 2, 30) {
			t.Errorf("a file that is damaged at byte %d was accepted", i)
		}
	}
}
