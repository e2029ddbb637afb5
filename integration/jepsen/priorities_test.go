package jepsen

import (
	"fmt"
	"strings"
	"testing"
)

func TestPrioritiesReachTheirHostsAndTheCommand(t *testing.T) {
	test := Test{Transport: DV, Priorities: []int{10, -5}}
	test.Members = 3
	if err := test.validatePriorities(); err != nil {
		t.Fatal(err)
	}

	const want = "[[--dv-leader-priority=10] [--dv-leader-priority=-5]]"
	if got := fmt.Sprint(test.site().Server.HostArgs); got != want {
		t.Errorf("the hosts have the flags %s, want %s", got, want)
	}
	if got := test.Command(); !strings.Contains(got, " --priorities=10,-5") {
		t.Errorf("the command %q lacks the priorities", got)
	}

	test.Transport = Stock
	if got := test.site().Server.HostArgs; got != nil {
		t.Errorf("a test of stock etcd has the flags %q", got)
	}
}

func TestInvalidPrioritiesAreRefused(t *testing.T) {
	for want, test := range map[string]Test{
		"more values than the 3 members":   {Priorities: []int{1, 2, 3, 4}},
		"--priorities=101 is out of range": {Priorities: []int{101}},
		"--dv-leader-priority conflicts":   {Priorities: []int{1}, Flags: Flags{"dv-leader-priority": "2"}},
	} {
		test.Members = 3
		if err := test.Validate(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("the error is %v, want one with %q", err, want)
		}
	}
}
