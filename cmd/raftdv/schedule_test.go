package main

import (
	"strings"
	"testing"

	"github.com/raftdv/dv/internal/dev/golden"
)

func runScheduleCmd(args string) (string, error) {
	var out strings.Builder
	root := newRootCmd()
	root.SetOut(&out)
	root.SetArgs(strings.Fields("schedule " + args))

	err := root.Execute()
	return out.String(), err
}

func TestSchedulePrintsBoundsAndCommandsOfEveryMember(t *testing.T) {
	text, err := runScheduleCmd("--members=3 --rate=1Gbit --clock-error=2us --device=enp1s0 --vlan=20 --priority=5")
	if err != nil {
		t.Fatal(err)
	}
	golden.Compare(t, "testdata/schedule.txt", text)
}

func TestSchedulePrintsCommandsForACardThatEnforcesTheGates(t *testing.T) {
	text, err := runScheduleCmd("--members=2 --rate=1Gbit --clock-error=100us --offload")
	if err != nil {
		t.Fatal(err)
	}
	golden.Compare(t, "testdata/schedule-offload.txt", text)
}

func TestSchedulePrintsNoCommandsIfItRefuses(t *testing.T) {
	for args, want := range map[string]string{
		"--members=3 --rate=1Gbit":                                `"clock-error" not set`,
		"--members=3 --rate=1000 --clock-error=5us":               "--rate: invalid rate",
		"--members=3 --rate=1Gbit --clock-error=5us --priority=0": "must not be 0",
		"--members=3 --rate=1Gbit --clock-error=1ms":              "no schedule is fast enough",
	} {
		text, err := runScheduleCmd(args)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got the error %v, want one that contains %q", args, err, want)
		}
		if text != "" {
			t.Errorf("%s: got the output %q, want none", args, text)
		}
	}
}
