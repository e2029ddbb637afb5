package revindex

import (
	"bytes"
	"math"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
)

func TestReleasedIndexStaysReadable(t *testing.T) {
	const (
		cluster     = 0x58368cb987eb82af
		member      = 0xc086ff8299a736b8
		fingerprint = 0x55a9ab5d66a7c62e
	)
	want := []Entry{
		{Revision: 1, From: 1799216819545096191, Until: 1799216822539088336},
		{Revision: 2, From: 1799216823542958581, Until: 1799216825538347511},
		{Revision: 4, From: 1799216826538745854, Until: 1799216830538274163},
		{Revision: 5, From: 1799216831539536879, Until: 1799216833539174010},
	}

	file, err := os.ReadFile("testdata/dv-revisions")
	if err != nil {
		t.Fatal(err)
	}
	x, err := decode(file, cluster, member, instant{wall: math.MaxInt64})
	if err != nil || !slices.Equal(x.entries, want) || x.fingerprint != fingerprint {
		t.Fatalf("decode() = %+v, %v, want the entries %+v", x, err, want)
	}
	if got := x.encode(cluster, member); !bytes.Equal(got, file) {
		t.Errorf("the index is now encoded as\n%x, want\n%x", got, file)
	}
}

func TestUnusableFileIsReplacedUnlessItsVersionIsLater(t *testing.T) {
	for content, later := range map[string]bool{
		"\x00\x00\x00\x00\x00\x00\x00\x02a new layout": true,
		"\x00\x00\x00\x00\x00\x00\x00\x01cut off":      false,
		"garbage in place of the version":              false,
	} {
		synctest.Test(t, func(t *testing.T) {
			file := filepath.Join(t.TempDir(), "index")
			if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
				t.Fatal(err)
			}
			core, logs := observer.New(zap.WarnLevel)
			r := newTestRecorder(file, 0)
			r.Logger = zap.New(core)

			if entries := record(t, r, 5, 6); len(entries) != 2 {
				t.Errorf("with %q, the index has the entries %v, want two", content, entries)
			}
			if now, _ := os.ReadFile(file); (string(now) == content) != later {
				t.Errorf("%q has become %q", content, now)
			}
			if logs.Len() != 1 || (logs.FilterMessageSnippet("only in memory").Len() == 1) != later {
				t.Errorf("with %q, the log has %v", content, logs.All())
			}
		})
	}
}
