package main

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// TestBesideExamples: what people install has flags that there are, and changes nothing until they say so.
func TestBesideExamples(t *testing.T) {
	for file, command := range map[string]string{"kubernetes/beside.yaml": `(?m)(^ +- (beside|--\S+)\n)+`, "systemd/raftdv-beside.service": `(?m)^ExecStart=\S+ .*`} {
		text, err := os.ReadFile("../../docs/examples/" + file)
		if err != nil {
			t.Fatal(err)
		}
		found := strings.ReplaceAll(regexp.MustCompile(command).FindString(string(text)), " - ", " ")
		_, flags, _ := strings.Cut(found, "beside")
		if err := accepts(append([]string{"beside"}, strings.Fields(flags)...)...); err != nil || !strings.Contains(flags, "--dry-run") {
			t.Errorf("%s: %q: %v", file, flags, err)
		}
	}
}

func TestBesideRefuses(t *testing.T) {
	for args, want := range map[string]string{
		"--name=m1":                     "unknown flag",
		"m1":                            "after --",
		"--from-pid=1 -- --name=m1":     "in one way",
		"--from-manifest=nowhere":       "nowhere",
		"--port=2380 -- --name=m1":      "is the peer port",
		"-- --election-timeout=forever": "election-timeout",
	} {
		if got := runRaftdv(t, t.TempDir(), append([]string{"beside"}, strings.Fields(args)...)...); got.code != 1 || !strings.Contains(got.stderr, want) {
			t.Errorf("%s: %+v, want %q", args, got, want)
		}
	}
}
