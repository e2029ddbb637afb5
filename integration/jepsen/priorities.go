package jepsen

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/raftdv/dv/internal/core/placement"
)

func (t *Test) validatePriorities() error {
	if len(t.Priorities) == 0 {
		return nil
	}

	var errs []error
	if len(t.Priorities) > t.Members {
		errs = append(errs, fmt.Errorf("--priorities=%s has more values than the %d members: remove some",
			t.formatPriorities(), t.Members))
	}
	for _, p := range t.Priorities {
		errs = append(errs, placement.CheckPriority("--priorities", p))
	}
	if _, ok := t.ChosenFlags()["dv-leader-priority"]; ok {
		errs = append(errs, errors.New("--dv-leader-priority conflicts with the members' own priorities: remove it"))
	}
	return errors.Join(errs...)
}

// formatPriorities returns the value of --priorities.
func (t *Test) formatPriorities() string {
	var words []string
	for _, p := range t.Priorities {
		words = append(words, strconv.Itoa(p))
	}
	return strings.Join(words, ",")
}
