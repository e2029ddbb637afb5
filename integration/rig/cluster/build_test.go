//go:build e2e

package cluster

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/raftdv/dv/internal/dev/plant"
	"github.com/raftdv/dv/internal/dev/toolchain"
)

func TestBuildErrorNamesPackage(t *testing.T) {
	_, err := Build(t.Context(), Program{Name: "none", Package: "github.com/raftdv/dv/no/such/package"})
	if err == nil || !strings.Contains(err.Error(), "build none") || !strings.Contains(err.Error(), "no/such/package") {
		t.Error(err)
	}
}

func TestRepeatedBuildReturnsSamePath(t *testing.T) {
	first := program(t, Etcd)
	if second := program(t, Etcd); second != first {
		t.Errorf("Build() returned %s and then %s, want the same path", first, second)
	}
}

// overlaid returns a small program whose output is the given text.
func overlaid(t *testing.T, text string) Program {
	return Program{
		Name:    "sample",
		Package: labModule + "/rig/cluster/testdata/sample",
		Overlay: plant.Overlay(t, plant.Edit{File: "testdata/sample/main.go", Old: "original", New: text}),
	}
}

func TestProgramIsBuiltOncePerRun(t *testing.T) {
	firstRun := t.TempDir() // Any unique string identifies a run.
	secondRun := t.TempDir()
	for _, step := range []struct{ run, source, want string }{
		{run: firstRun, source: "a", want: "a"},
		{run: firstRun, source: "b", want: "a"},
		{run: secondRun, source: "b", want: "b"},
		{source: "c", want: "c"},
		{source: "d", want: "d"},
	} {
		t.Setenv(runVariable, step.run)
		path, err := build(t.Context(), overlaid(t, step.source))
		if err != nil {
			t.Fatal(err)
		}
		if got, err := exec.Command(path).CombinedOutput(); string(got) != step.want {
			t.Errorf("%+v: the program printed %q (error %v)", step, got, err)
		}
	}
}

func TestGoCommandDoesNotCacheTestThatCallsBuild(t *testing.T) {
	// The user's flags could switch the cache off. Only -trimpath is kept, which decides what is already compiled.
	trimsPaths := strings.Contains(os.Getenv("GOFLAGS"), "-trimpath")
	t.Setenv("GOFLAGS", fmt.Sprintf("-buildvcs=false -trimpath=%t", trimsPaths))

	for name, wantCached := range map[string]bool{"TestWithBuild": false, "TestWithoutBuild": true} {
		var out []byte
		for range 2 {
			var err error
			out, err = toolchain.Go(t.Context(), "", "test", "-vet=off", "-run="+name, "./testdata/sample")
			if err != nil {
				t.Fatalf("%v\n%s", err, out)
			}
		}
		if cached := strings.Contains(string(out), "(cached)"); cached != wantCached {
			t.Errorf("the second run of %s printed %q; want a cached result: %v", name, out, wantCached)
		}
	}
}
