//go:build linux

package shm

import (
	"testing"

	"go.uber.org/goleak"

	"github.com/raftdv/dv/fabric/fabrictest"
)

func TestMain(m *testing.M) {
	fabrictest.RunWriterProcess(openMember)
	goleak.VerifyTestMain(m)
}
