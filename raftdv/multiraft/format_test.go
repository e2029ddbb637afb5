package multiraft

import (
	"bytes"
	"maps"
	"os"
	"path/filepath"
	"testing"
)

func TestReleasedListOfLossesStaysReadable(t *testing.T) {
	var l losses
	must(t, l.load("testdata"))
	want := map[GroupID]savedLoss{3: {Index: 139}, 26: {Index: 140, Replaced: true}}
	if !maps.Equal(l.groups, want) {
		t.Fatalf("the losses are %+v, want %+v", l.groups, want)
	}

	sample, err := os.ReadFile(l.file)
	must(t, err)
	l.file = filepath.Join(t.TempDir(), lossesFile)
	l.unsaved = true
	must(t, l.save())
	if got, _ := os.ReadFile(l.file); !bytes.Equal(got, sample) {
		t.Errorf("the file is now written as %s", got)
	}
}
