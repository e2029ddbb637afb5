package testenv

import (
	"os"
	"testing"
)

// What this machine is said to have is for others' tests.
func TestMain(m *testing.M) {
	os.Unsetenv(hasVar)
	os.Exit(m.Run())
}
