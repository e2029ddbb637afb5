package jepsen

import (
	"strings"
	"testing"
)

func TestPrioritiesReachTheirHostsAndTheCommand(t *testing.T) {
	test := Test{Transport: DV, Priorities: []int{10, -5}}
	test.Members = 3
	if err := test.validatePriorities(); err != nil {
		t.Fatal(err)
	}

	for host, want := range []string{"env ETCD_DV_LEADER_PRIORITY=10", "env ETCD_DV_LEADER_PRIORITY=-5", ""} {
		if got := strings.Join(test.priorityCommand(host), " "); got != want {
			t.Errorf("the wrapper of host %d is %q, want %q", host, got, want)
		}
	}
	if got := test.Command(); !strings.Contains(got, " --priorities=10,-5") {
		t.Errorf("the command %q lacks the priorities", got)
	}

	test.Transport = Stock
	if got := test.priorityCommand(0); got != nil {
		t.Errorf("a test of stock etcd has the wrapper %q", got)
	}
}

func TestInvalidPrioritiesAreRefused(t *testing.T) {
	for want, test := range map[string]Test{
		"more values than the 3 members": {Priorities: []int{1, 2, 3, 4}},
		"use -100 to 100":                {Priorities: []int{101}},
		"--dv-leader-priority conflicts": {Priorities: []int{1}, Flags: Flags{"dv-leader-priority": "2"}},
	} {
		test.Members = 3
		if err := test.Validate(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("the error is %v, want one with %q", err, want)
		}
	}
}
