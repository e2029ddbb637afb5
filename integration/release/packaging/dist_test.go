//go:build long

package packaging

import (
	"debug/buildinfo"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/raftdv/dv/internal/dev/testenv"
)

func TestMakeDistBuildsVerifiableReleaseArchives(t *testing.T) {
	testenv.Require(t, append(testenv.Programs("goreleaser", "sha256sum", "tar"), testenv.Modules())...)
	run(t, "make", "dist", "BIN="+filepath.Join(".build", "dist-bin"))
	dist := filepath.Join(root, ".build", "dist")
	verify := exec.CommandContext(t.Context(), "sha256sum", "--check", "SHA256SUMS")
	verify.Dir = dist
	verified, err := verify.CombinedOutput()
	if err != nil {
		t.Fatalf("sha256sum: %v: %s", err, verified)
	}
	for _, arch := range []string{"amd64", "arm64"} {
		archives, _ := filepath.Glob(filepath.Join(dist, "raftdv-*-linux-"+arch+".tar.gz"))
		if len(archives) != 1 || !strings.Contains(string(verified), filepath.Base(archives[0])) {
			t.Fatalf("archives for %s = %q, want one that SHA256SUMS lists:\n%s", arch, archives, verified)
		}
		archive, err := filepath.Abs(archives[0])
		if err != nil {
			t.Fatal(err)
		}
		dir := t.TempDir()
		run(t, "tar", "-xf", archive, "-C", dir, "--strip-components=1")
		for _, name := range []string{"LICENSE", "THIRD-PARTY/NOTICE", "THIRD-PARTY/go/LICENSE", "systemd/etcd-dv.service"} {
			if _, err := os.Stat(filepath.Join(dir, name)); err != nil {
				t.Errorf("%s archive: %v", arch, err)
			}
		}
		for _, name := range []string{"etcd-dv", "raftdv"} {
			binary := filepath.Join(dir, name)
			if err := checkProgram(binary); err != nil {
				t.Errorf("%s for %s: %v", name, arch, err)
			}
			if info, err := buildinfo.ReadFile(binary); err != nil || !strings.Contains(info.String(), "GOARCH="+arch) {
				t.Errorf("%s is not built for %s: %v", name, arch, err)
			}
			if err := checkLicenses(binary, filepath.Join(dir, "THIRD-PARTY")); err != nil {
				t.Errorf("%s for %s: %v", name, arch, err)
			}
		}
		if arch == runtime.GOARCH {
			if out := run(t, filepath.Join(dir, "etcd-dv"), "--version"); !strings.Contains(out, "raftdv Hook: etcd server") || strings.Contains(out, "(devel)") {
				t.Errorf("etcd-dv --version = %q, want the patched server and a version", out)
			}
		}
	}
}
