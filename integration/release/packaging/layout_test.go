//go:build e2e

package packaging

import (
	"bytes"
	"debug/buildinfo"
	"debug/elf"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"testing"

	"github.com/raftdv/dv/integration/rig/cluster"
)

func TestImageChecksRejectBadBinaries(t *testing.T) {
	dir := t.TempDir()
	if err := os.MkdirAll(filepath.Join(dir, "bin"), 0o755); err != nil {
		t.Fatal(err)
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(self, filepath.Join(dir, "bin", "test")); err != nil {
		t.Fatal(err)
	}
	lines, err := Layout(dir)
	if want := []string{"drwxr-xr-x /bin", "Lrwxrwxrwx /bin/test -> " + self}; err != nil || !slices.Equal(lines, want) {
		t.Errorf("Layout() = %q, %v, want %q", lines, err, want)
	}
	if err := checkProgram(self); err == nil && !isBuiltLikeRelease() {
		t.Error("checkProgram accepted a test binary built with cgo or without -trimpath")
	}
	if err := os.WriteFile(filepath.Join(dir, "bin", "text"), bytes.Repeat([]byte("x"), 64), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := checkProgram(filepath.Join(dir, "bin", "text")); err == nil {
		t.Error("checkProgram accepted a text file")
	}
}

// isBuiltLikeRelease reports whether the running test was built without cgo and with -trimpath, as .ci/run does on a
// machine without a C compiler.
func isBuiltLikeRelease() bool {
	info, ok := debug.ReadBuildInfo()
	return ok &&
		slices.Contains(info.Settings, debug.BuildSetting{Key: "CGO_ENABLED", Value: "0"}) &&
		slices.Contains(info.Settings, debug.BuildSetting{Key: "-trimpath", Value: "true"})
}

// Layout returns one line for each entry below dir, with its permissions, its name and the target
// of a symbolic link.
func Layout(dir string) (lines []string, err error) {
	err = filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || path == dir {
			return err
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		line := info.Mode().String() + " " + strings.TrimPrefix(path, dir)
		if info.Mode()&fs.ModeSymlink != 0 {
			target, err := os.Readlink(path)
			if err != nil {
				return err
			}
			line += " -> " + target
		}
		lines = append(lines, line)
		return nil
	})
	return lines, err
}

// checkProgram verifies that a file is a static binary, built without cgo and with -trimpath.
func checkProgram(path string) error {
	f, err := elf.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	if slices.ContainsFunc(f.Progs, func(p *elf.Prog) bool { return p.Type == elf.PT_INTERP }) {
		return errors.New("binary is linked dynamically, but the image has no dynamic loader")
	}
	info, err := buildinfo.ReadFile(path)
	if err != nil {
		return err
	}
	for key, want := range map[string]string{"CGO_ENABLED": "0", "-trimpath": "true"} {
		i := slices.IndexFunc(info.Settings, func(s debug.BuildSetting) bool { return s.Key == key })
		if i < 0 || info.Settings[i].Value != want {
			return fmt.Errorf("binary was not built with %s=%s", key, want)
		}
	}
	return nil
}

// checkLicenses returns an error if a module that is linked into binary has no directory in
// licenses, which is the output of make notices.
func checkLicenses(binary, licenses string) error {
	info, err := buildinfo.ReadFile(binary)
	if err != nil {
		return err
	}
	var errs []error
	for _, module := range info.Deps {
		if module.Path == "github.com/raftdv/dv" {
			continue // The laboratory depends on the root module, which is no third party.
		}
		if _, err := os.Stat(filepath.Join(licenses, module.Path)); err != nil {
			errs = append(errs, fmt.Errorf("no license for module %s", module.Path))
		}
	}
	return errors.Join(errs...)
}

func TestMissingLicenseIsDetected(t *testing.T) {
	binary := filepath.Join(build(t, cluster.Tool), "raftdv")
	const want = "no license for module github.com/spf13/cobra"
	if err := checkLicenses(binary, t.TempDir()); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("checkLicenses() = %v, want an error with %q", err, want)
	}
}
