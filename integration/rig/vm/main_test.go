package vm

import (
	"testing"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) {
	Guest()
	goleak.VerifyTestMain(m)
}
