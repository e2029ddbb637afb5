package hooks

import (
	"bytes"
	"os"
	"slices"
	"testing"
)

func TestReleasedForcedFileStaysReadable(t *testing.T) {
	const sample = "testdata/dv-forced"
	members := []uint64{1, 26, 1<<64 - 1}
	if got, err := readForced(sample); err != nil || !slices.Equal(got.Members, members) {
		t.Errorf("readForced() = %+v, %v, want the members %v", got, err, members)
	}

	cfg, path, _ := memberConfig(t)
	cfg.ForceNewCluster = true
	if err := CheckForced(cfg, startWith(members...)); err != nil {
		t.Fatal(err)
	}
	want, _ := os.ReadFile(sample)
	if got, err := os.ReadFile(path); err != nil || !bytes.Equal(got, want) {
		t.Errorf("the file is now written as %s (error: %v), want %s", got, err, want)
	}
}

// A file that has been renamed would no longer be found after an upgrade.
func TestFilesHaveTheirDocumentedNames(t *testing.T) {
	page, err := os.ReadFile("../../../docs/contributing/formats.md")
	if err != nil {
		t.Fatal(err)
	}

	for _, name := range []string{
		incarnationFile, viewFile, peersFile, windowFile, evidenceDir + "/addresses.json",
		revisionsFile, unverifiedFile, findingsFile, forcedFile, foundedFile,
	} {
		if !bytes.Contains(page, []byte("`"+name+"`")) {
			t.Errorf("the table of stored formats lacks %s", name)
		}
	}
}
