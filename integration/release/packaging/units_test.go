//go:build e2e

package packaging

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/raftdv/dv/internal/dev/testenv"
)

func needsSystemd(t *testing.T) {
	t.Helper()
	testenv.Require(t, testenv.Programs("systemd-analyze")...)
}

// units copies the example units to a temporary directory and returns it. It replaces their
// commands with /bin/true, which exists, and then applies change.
func units(t *testing.T, change func(string) string) string {
	t.Helper()
	dir := t.TempDir()
	write := func(name, text string) {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	program := strings.NewReplacer("/usr/local/bin/etcd-dv-verbs", "/bin/true", "/usr/local/bin/etcd-dv", "/bin/true",
		"/usr/local/bin/raftdv", "/bin/true")
	for _, name := range append([]string{"etcd-dv.service.d/rdma.conf"}, shippedUnits...) {
		text, err := os.ReadFile(filepath.Join(root, "integration/deploy/systemd", name))
		if err != nil {
			t.Fatal(err)
		}
		write(name, change(program.Replace(string(text))))
	}
	return dir
}

var shippedUnits = []string{"etcd-dv.service", "raftdv-sidecar.service", "raftdv-backup.service", "raftdv-backup.timer"}

func TestSystemdUnitsAreValid(t *testing.T) {
	needsSystemd(t)
	dir := units(t, func(text string) string { return text })
	for _, unit := range shippedUnits {
		if err := VerifyUnit(t.Context(), dir, unit); err != nil {
			t.Error(err)
		}
	}
}

func TestInvalidSystemdUnitsAreRejected(t *testing.T) {
	needsSystemd(t)
	for name, c := range map[string]struct{ unit, old, new, want string }{
		"misspelt setting":        {"etcd-dv.service", "RestartSec=", "RestratSec=", "RestratSec"},
		"misspelt section":        {"etcd-dv.service", "[Service]", "[Servcie]", "Servcie"},
		"invalid value":           {"etcd-dv.service", "Type=notify", "Type=notifies", "notifies"},
		"unknown system call set": {"etcd-dv.service", "@system-service", "@system-services", "@system-services"},
		"missing binary":          {"etcd-dv.service", "/bin/true", "/bin/untrue", "/bin/untrue is not executable"},
		"two ExecStart commands":  {"etcd-dv.service", "ExecStart=\n", "", "more than one ExecStart"},
		"misspelt drop-in":        {"etcd-dv.service", "DeviceAllow=", "DeviceAlow=", "DeviceAlow"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := units(t, func(text string) string { return strings.Replace(text, c.old, c.new, 1) })
			err := VerifyUnit(t.Context(), dir, c.unit)
			if err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("got %v, want %q", err, c.want)
			}
		})
	}
}

// VerifyUnit runs systemd-analyze verify on a unit in dir and its drop-ins. It treats any output as
// an error, because misspelt settings cause only warnings.
func VerifyUnit(ctx context.Context, dir, unit string) error {
	cmd := exec.CommandContext(ctx, "systemd-analyze", "verify", "--man=no", "--recursive-errors=no", filepath.Join(dir, unit))
	cmd.Env = append(os.Environ(), "SYSTEMD_UNIT_PATH="+dir+":", "SYSTEMD_LOG_LEVEL=notice", "SYSTEMD_COLORS=0")
	out, err := cmd.CombinedOutput()
	if text := strings.TrimSpace(string(out)); err != nil || text != "" {
		return errors.Join(fmt.Errorf("%s: %s", unit, text), err)
	}
	return nil
}

// ReadUnit returns the environment variables and the last ExecStart command of a unit or
// environment file. It does not expand specifiers such as %H.
func ReadUnit(file string) (ProcessSpec, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return ProcessSpec{}, err
	}
	s := ProcessSpec{File: filepath.Base(file), Name: "unit"}
	for line := range strings.Lines(string(text)) {
		line = strings.TrimSpace(line)
		key, value, ok := strings.Cut(line, "=")
		switch {
		case !ok || strings.HasPrefix(line, "#"):
		case key == "Environment":
			name, value, _ := strings.Cut(value, "=")
			s.Env = append(s.Env, Var{Name: name, Value: value})
		case key == "ExecStart":
			s.Command = strings.Fields(strings.ReplaceAll(value, "$DAEMON_ARGS", ""))
		case key == strings.ToUpper(key):
			s.Env = append(s.Env, Var{Name: key, Value: value})
		}
	}
	return s, nil
}
