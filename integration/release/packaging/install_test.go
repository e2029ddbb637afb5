//go:build e2e

package packaging

import (
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/raftdv/dv/integration/rig/cluster"
)

func build(t *testing.T, programs ...cluster.Program) (dir string) {
	t.Helper()
	for _, p := range programs {
		path, err := cluster.Build(t.Context(), p)
		if err != nil {
			t.Fatal(err)
		}
		dir = filepath.Dir(path)
	}
	return dir
}

func run(t *testing.T, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), args[0], args[1:]...)
	cmd.Dir = root
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %s", strings.Join(args, " "), err, out)
	}
	return string(out)
}

// installed returns the files below dir and their permissions.
func installed(t *testing.T, dir string) map[string]fs.FileMode {
	t.Helper()
	files := map[string]fs.FileMode{}
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		info, err := d.Info()
		if err == nil {
			files[strings.TrimPrefix(path, dir)] = info.Mode()
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

func TestInstallAndUninstall(t *testing.T) {
	built := build(t, cluster.EtcdDV, cluster.Tool)
	for name, c := range map[string]struct {
		files []string // files in the build directory
		vars  []string
		bin   string
		want  map[string]fs.FileMode
	}{
		"default": {[]string{"etcd-dv", "raftdv", "THIRD-PARTY/go/LICENSE"}, nil, "/usr/local/bin", map[string]fs.FileMode{
			"/usr/local/bin/etcd-dv": 0o755, "/usr/local/bin/raftdv": 0o755, "/usr/local/lib/systemd/system/etcd-dv.service": 0o644,
			"/usr/local/lib/systemd/system/raftdv-backup.service":     0o644,
			"/usr/local/lib/systemd/system/raftdv-backup.timer":       0o644,
			"/usr/local/share/doc/raftdv/LICENSE":                     0o644,
			"/usr/local/share/doc/raftdv/THIRD-PARTY/go/LICENSE":      0o644,
			"/usr/local/share/doc/raftdv/alerts.yaml":                 0o644,
			"/usr/local/share/doc/raftdv/etcd-dv.default":             0o644,
			"/usr/local/share/doc/raftdv/etcd-dv.service.d/rdma.conf": 0o644,
		}},
		"distribution": {[]string{"etcd-dv", "raftdv", "etcd-dv-verbs"}, []string{"PREFIX=/usr", "BINDIR=/usr/sbin"},
			"/usr/sbin", map[string]fs.FileMode{
				"/usr/sbin/etcd-dv":                             0o755,
				"/usr/sbin/etcd-dv-verbs":                       0o755,
				"/usr/sbin/raftdv":                              0o755,
				"/usr/lib/systemd/system/etcd-dv.service":       0o644,
				"/usr/lib/systemd/system/raftdv-backup.service": 0o644,
				"/usr/lib/systemd/system/raftdv-backup.timer":   0o644,
				"/usr/share/doc/raftdv/LICENSE":                 0o644, "/usr/share/doc/raftdv/etcd-dv.default": 0o644,
				"/usr/share/doc/raftdv/alerts.yaml":                 0o644,
				"/usr/share/doc/raftdv/etcd-dv.service.d/rdma.conf": 0o644,
			}},
	} {
		t.Run(name, func(t *testing.T) {
			bin, dest := t.TempDir(), filepath.Join(t.TempDir(), "path with spaces")
			for _, name := range c.files {
				if strings.HasPrefix(name, "THIRD-PARTY/") {
					run(t, "install", "-D", "-m", "644", "LICENSE", filepath.Join(bin, name))
				} else if err := os.Symlink(filepath.Join(built, strings.TrimSuffix(name, "-verbs")),
					filepath.Join(bin, name)); err != nil {
					t.Fatal(err)
				}
			}
			vars := append([]string{"BIN=" + bin, "DESTDIR=" + dest}, c.vars...)
			run(t, append([]string{"make", "install"}, vars...)...)
			if got := installed(t, dest); !maps.Equal(got, c.want) {
				t.Errorf("installed %v, want %v", got, c.want)
			}
			for _, unit := range slices.Sorted(maps.Keys(c.want)) {
				if strings.HasSuffix(unit, ".service") || strings.HasSuffix(unit, ".conf") {
					program := c.bin + "/etcd-dv"
					if strings.HasSuffix(unit, "rdma.conf") {
						program += "-verbs"
					}
					if strings.HasSuffix(unit, "raftdv-backup.service") {
						program = c.bin + "/raftdv"
					}
					checkUnitCommand(t, filepath.Join(dest, unit), program)
				}
			}
			if out := run(t, filepath.Join(dest, c.bin, "etcd-dv"), "--version"); !strings.Contains(out, "raftdv Hook: etcd server") {
				t.Errorf("installed etcd-dv --version = %q, want the patched server", out)
			}
			mine := filepath.Join(dest, c.bin, "mine")
			if err := os.WriteFile(mine, nil, 0o644); err != nil {
				t.Fatal(err)
			}
			run(t, append([]string{"make", "uninstall"}, vars...)...)
			run(t, append([]string{"make", "uninstall"}, vars...)...) // a second uninstall must succeed too
			if got := installed(t, dest); len(got) != 1 || got[c.bin+"/mine"] != 0o644 {
				t.Errorf("files after make uninstall = %v, want only the unrelated one", got)
			}
		})
	}
}

// checkUnitCommand verifies that the unit runs the binary at its installed path.
func checkUnitCommand(t *testing.T, unit, program string) {
	t.Helper()
	s, err := ReadUnit(unit)
	if err != nil || len(s.Command) == 0 || s.Command[0] != program {
		t.Errorf("%s starts %v, want %s (%v)", unit, s.Command, program, err)
	}
}

func TestInstallFailsWithoutBuild(t *testing.T) {
	dest := t.TempDir()
	cmd := exec.CommandContext(t.Context(), "make", "install", "BIN="+t.TempDir(), "DESTDIR="+dest)
	cmd.Dir = root
	out, err := cmd.CombinedOutput()
	if err == nil || !strings.Contains(string(out), "run make build first") {
		t.Errorf("%v: %s", err, out)
	}
	if got := installed(t, dest); len(got) > 0 {
		t.Errorf("installed %v", got)
	}
}

func TestServerHelpListsFlagsDefinedInEtcdMainPackage(t *testing.T) {
	bin := build(t, cluster.EtcdDV)
	help := run(t, filepath.Join(bin, "etcd-dv"), "--help")
	for _, name := range mainFlags {
		if !regexp.MustCompile(`--` + name + `\b`).MatchString(help) {
			t.Errorf("etcd-dv --help has no --%s", name)
		}
	}
}
