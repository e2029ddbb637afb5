package datacheck

import (
	"bytes"
	"os"
	"path/filepath"
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	"github.com/raftdv/dv/internal/core/datacheck"
)

func readSample(t *testing.T, name string) []byte {
	t.Helper()
	content, err := os.ReadFile(filepath.Join("testdata", name))
	if err != nil {
		t.Fatal(err)
	}
	return content
}

func TestReleasedFindingsStayReadable(t *testing.T) {
	damaged := []datacheck.Record{{Main: 8, Sub: 1, Key: "a", Want: 10, Found: 11}}
	listed := []datacheck.Record{{Main: 9, Sub: 2, Key: "b\xff", Want: 1<<64 - 1, Found: 13}}

	for name, want := range map[string]memory{
		"dv-unfit": newMemory(datacheck.Standing{OutvotedAt: 7, DamageConfirmed: true},
			datacheck.Overruled{Divergence: true}, damaged, listed),
		"dv-unfit.overruled": newMemory(datacheck.Standing{}, datacheck.Overruled{Damage: true}, damaged, nil),
	} {
		file := readSample(t, name)
		if got, err := decodeMemory(file); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s holds %+v (error: %v), want %+v", name, got, err, want)
		}
		if got := want.encode(); !bytes.Equal(got, file) {
			t.Errorf("%s is now encoded as %s", name, got)
		}
	}
}

func TestReleasedMarkersKeepTheirMeaning(t *testing.T) {
	for name, diverged := range map[string]bool{"dv-unverified.restored": false, "dv-unverified.diverged": true} {
		v := new(startingMember).verifier(filepath.Join("testdata", name), false, 0)
		if !v.suspect.Load() || (v.divergedBefore != "") != diverged {
			t.Errorf("%s: suspect is %v, and divergedBefore is %v", name, v.suspect.Load(), v.divergedBefore)
		}

		marker := filepath.Join(t.TempDir(), "marker")
		synctest.Test(t, func(t *testing.T) {
			member := &startingMember{relation: datacheck.Different, diverged: diverged}
			v := member.verifier(marker, true, 0)
			go v.awaitVerdict(0)
			runVerifier(t, v)
			time.Sleep(maxClientDelay)
		})
		if got, err := os.ReadFile(marker); err != nil || !bytes.Equal(got, readSample(t, name)) {
			t.Errorf("%s is now written as %q (error: %v)", name, got, err)
		}
	}
}
