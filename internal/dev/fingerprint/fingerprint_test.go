package fingerprint

import (
	"os"
	"testing"
)

func TestFingerprintDependsOnTheContentsOfEveryFileAndNotOnNames(t *testing.T) {
	t.Chdir(t.TempDir())
	for name, text := range map[string]string{"old": "1", "copy": "1", "new": "2"} {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	of := func(paths ...string) string {
		sum, err := Files(paths...)
		if err != nil {
			t.Fatal(err)
		}
		return sum
	}

	before := of("old", "old")
	if of("copy", "copy") != before {
		t.Error("a copy has another fingerprint")
	}
	if of("new", "old") == before || of("old", "new") == before {
		t.Error("a changed file has the same fingerprint")
	}
	if _, err := Files("missing"); err == nil {
		t.Error("a missing file has a fingerprint")
	}
}
