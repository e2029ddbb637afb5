//go:build e2e

package bench

import (
	"fmt"
	"os"
	"slices"
	"testing"

	"go.uber.org/goleak"
)

const memberArg = "run-as-member"

func TestMain(m *testing.M) {
	if !slices.Contains(os.Args, memberArg) {
		goleak.VerifyTestMain(m)
		return
	}

	raftSystems = append(raftSystems, plantedSystems()...)
	if err := ServeRaft(os.Stdin, os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}
