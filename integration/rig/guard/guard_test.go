package guard

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestCleanupProcessRunsOnlyAfterClose(t *testing.T) {
	mark := filepath.Join(t.TempDir(), "mark")
	g, err := New("sh", "-c", `echo ready; cat >/dev/null; echo done >"$0"`, mark)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(mark); err == nil {
		t.Error("the guard cleaned up before Close")
	}
	if err := g.Close(); err != nil {
		t.Error(err)
	}
	if _, err := os.Stat(mark); err != nil {
		t.Error("the guard did not clean up after Close")
	}
	if _, err := New("sh", "-c", "echo broken >&2; exit 3"); err == nil || !strings.Contains(err.Error(), "broken") {
		t.Errorf("New() with a failing command = %v, want an error with its stderr", err)
	}
}

func TestRequireRootReportsMissingBinary(t *testing.T) {
	if err := RequireRoot("it", "no-such-program-anywhere"); !errors.Is(err, ErrUnavailable) {
		t.Errorf("RequireRoot() = %v, want ErrUnavailable", err)
	}
}
