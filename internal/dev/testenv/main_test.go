package testenv

import (
	"os"
	"testing"
)

// TestMain clears hasVar, because these tests use requirements that are missing on purpose.
func TestMain(m *testing.M) {
	os.Unsetenv(hasVar)
	os.Exit(m.Run())
}
