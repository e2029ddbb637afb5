package presets

import (
	"fmt"
	"io/fs"
	"strings"
	"testing"
	"time"
)

func TestEveryNameHasOneMeaning(t *testing.T) {
	paths, _ := fs.Glob(files, "*.yaml")
	names := len(paths)
	for name, others := range aliases {
		names += len(others)
		if Named(name).Name != name {
			t.Errorf("%s has aliases, but no file", name)
		}
	}
	if len(Names()) != names {
		t.Errorf("%d files and aliases have %d names", names, len(Names()))
	}

	owners := map[string]string{}
	for _, path := range paths {
		p := Named(strings.TrimSuffix(path, ".yaml"))
		steps := p.Timeline(p.Members)
		if err := steps.Validate(p.Members, 5*time.Second); err != nil || p.Claim == "" {
			t.Errorf("%s has the claim %q and the error %v", path, p.Claim, err)
		}

		key := fmt.Sprint(steps)
		if owners[key] != "" {
			t.Errorf("%s repeats %s: make it an alias", path, owners[key])
		}
		owners[key] = path
	}
}

func TestUnknownNameIsRefusedWithTheKnownOnes(t *testing.T) {
	if _, err := Lookup("flood"); err == nil || !strings.Contains(err.Error(), "kill-leader, ") {
		t.Errorf("Lookup() = %v, want a list of names", err)
	}
}
