//go:build long

package packaging

import (
	"bufio"
	"context"
	"debug/buildinfo"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/raftdv/dv/internal/dev/testenv"
)

// releasedCommandTimeout bounds each run of a released program.
const releasedCommandTimeout = 5 * time.Minute

var (
	staticPrograms = []string{"etcd", "etcd-dv", "etcdctl", "etcdutl", "raftdv", "raftdv-lab"}
	verbsPrograms  = []string{"etcd-dv-verbs", "raftdv-lab-verbs"}

	// machines maps Go's names of the released architectures to those of GCC and QEMU.
	machines = map[string]string{"amd64": "x86_64", "arm64": "aarch64"}
)

// A release holds the files that are released for one architecture.
type release struct {
	arch  string
	dir   string // the unpacked archive, outside the repository
	image string // the file for docker load
}

func TestReleaseIsComplete(t *testing.T) {
	for _, arch := range []string{"amd64", "arm64"} {
		t.Run(arch, func(t *testing.T) {
			r := buildRelease(t, arch)
			t.Run("files", r.testFiles)
			t.Run("builds", r.testBuilds)
			t.Run("versions", r.testVersions)
			t.Run("image", r.testImage)
			if arch != runtime.GOARCH {
				return
			}

			t.Run("demo", r.testDemo)
			t.Run("scenarios", r.testScenarios)
			t.Run("remedies", r.testRemedies)
			t.Run("lab image", r.testLabImage)
			t.Run("RDMA image", r.testRDMAImage)
		})
	}
}

func TestMakeLabWithVerbsKnowsRDMA(t *testing.T) {
	testenv.Require(t, append(testenv.Programs("make", "gcc"), verbsHeader())...)
	bin := t.TempDir()
	run(t, "make", "lab", "VARIANT=verbs", "BIN="+bin)
	wantOutput(t, run(t, filepath.Join(bin, "raftdv-lab"), "bench", "transport", "--help"), "rafthttp,verbs")
}

func verbsHeader() testenv.Requirement {
	return testenv.Requirement{Name: "the headers of libibverbs", Probe: func() error {
		_, err := os.Stat("/usr/include/infiniband/verbs.h")
		return err
	}}
}

// buildRelease builds the release for arch, verifies its checksums, and unpacks its archive.
func buildRelease(t *testing.T, arch string) release {
	t.Helper()
	testenv.Require(t, testenv.Root(), testenv.Modules(), verbsHeader())
	testenv.Require(t, testenv.Programs("make", "buildah", machines[arch]+"-linux-gnu-gcc")...)
	run(t, "make", "dist-images", "ARCHS="+arch, "BIN=.build/dist-bin")

	const dist = ".build/dist"
	version := strings.TrimSpace(run(t, "git", "describe", "--tags", "--match=v*", "--always", "--dirty"))
	name := "raftdv-" + version + "-linux-" + arch
	verified := run(t, "env", "--chdir="+dist, "sha256sum", "--check", "SHA256SUMS")
	wantOutput(t, verified, name+".tar.gz: OK", name+".image.tgz: OK")

	dir := t.TempDir()
	run(t, "tar", "-xf", filepath.Join(dist, name+".tar.gz"), "-C", dir)
	return release{
		arch:  arch,
		dir:   filepath.Join(dir, name),
		image: filepath.Join(dist, name+".image.tgz"),
	}
}

func wantOutput(t *testing.T, output string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(output, part) {
			t.Errorf("the output lacks %q:\n%s", part, output)
		}
	}
}

// command returns a command that runs in the unpacked archive, where it finds neither Go nor the
// repository. A program for another architecture runs in an emulator.
func (r release) command(t *testing.T, args ...string) *exec.Cmd {
	t.Helper()
	if r.arch != runtime.GOARCH {
		emulator := "qemu-" + machines[r.arch] + "-static"
		testenv.Require(t, testenv.Programs(emulator)...)
		args = append([]string{emulator, "-L", "/usr/" + machines[r.arch] + "-linux-gnu"}, args...)
	}

	ctx, cancel := context.WithTimeout(t.Context(), releasedCommandTimeout)
	t.Cleanup(cancel)

	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Dir = r.dir
	cmd.Env = []string{"PATH=/nonexistent"}
	return cmd
}

// output runs a command that must succeed in the unpacked archive.
func (r release) output(t *testing.T, args ...string) string {
	t.Helper()
	out, err := r.command(t, args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %s", strings.Join(args, " "), err, out)
	}
	return string(out)
}

func (r release) testFiles(t *testing.T) {
	others := []string{"CHANGELOG.md", "LICENSE", "README.md", "THIRD-PARTY", "faults", "images", "scenarios", "systemd"}
	want := slices.Concat(staticPrograms, verbsPrograms, others)
	got := strings.Fields(run(t, "ls", "-A", r.dir))
	slices.Sort(want)
	slices.Sort(got)
	if !slices.Equal(got, want) {
		t.Errorf("the archive holds %q, want %q", got, want)
	}

	for name, text := range map[string]string{
		"README.md":                     "./raftdv-lab demo --stay",
		"THIRD-PARTY/NOTICE":            "modified copy of the etcd server",
		"THIRD-PARTY/etcd.diff":         "+++ b/etcdserver/server.go",
		"THIRD-PARTY/go/LICENSE":        "The Go Authors",
		"THIRD-PARTY/rdma-core/LICENSE": "Redistributions in binary form",
		"faults/docker.yaml":            "docker",
		"faults/ssh.yaml":               "ssh",
		"systemd/etcd-dv.service":       "ExecStart",
	} {
		wantOutput(t, run(t, "cat", filepath.Join(r.dir, name)), text)
	}
}

func (r release) testBuilds(t *testing.T) {
	for _, name := range slices.Concat(staticPrograms, verbsPrograms) {
		binary := filepath.Join(r.dir, name)
		if err := checkLicenses(binary, filepath.Join(r.dir, "THIRD-PARTY")); err != nil {
			t.Errorf("%s: %v", name, err)
		}

		info, err := buildinfo.ReadFile(binary)
		if err != nil {
			t.Fatal(err)
		}
		wantOutput(t, info.String(), "GOARCH="+r.arch)

		// No other build tag may be released, least of all byzantine.
		if slices.Contains(verbsPrograms, name) {
			wantOutput(t, info.String(), "-tags=verbs\n")
			continue
		}
		if strings.Contains(info.String(), "-tags=") {
			t.Errorf("%s has build tags, want none: %v", name, info.Settings)
		}
		if err := checkProgram(binary); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func (r release) testVersions(t *testing.T) {
	const hook = "raftdv Hook: etcd server"
	wantOutput(t, r.output(t, "./etcd-dv", "--version"), hook, "raftdv Version: v", "RDMA: no")
	wantOutput(t, r.output(t, "./etcd-dv-verbs", "--version"), hook, "raftdv Version: v", "RDMA: yes")
	wantOutput(t, r.output(t, "./raftdv", "--version"), "version v")
	wantOutput(t, r.output(t, "./raftdv-lab", "--version"), "version v")
	wantOutput(t, r.output(t, "./raftdv-lab-verbs", "bench", "transport", "--help"), "rafthttp,verbs")
	wantOutput(t, r.output(t, "./etcdctl", "version"), "etcdctl version")
	wantOutput(t, r.output(t, "./etcdutl", "version"), "etcdutl version")

	if out := r.output(t, "./etcd", "--version"); strings.Contains(out, "raftdv") {
		t.Errorf("etcd --version = %q, want stock etcd", out)
	}
}

// testDemo runs the demo until it has printed the commands that the user can try.
func (r release) testDemo(t *testing.T) {
	demo := r.command(t, "./raftdv-lab", "demo", "--load=1s", "--stay")
	stdout, err := demo.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	demo.Stderr = demo.Stdout
	if err := demo.Start(); err != nil {
		t.Fatal(err)
	}

	var out strings.Builder
	for lines := bufio.NewScanner(stdout); lines.Scan(); {
		out.WriteString(lines.Text() + "\n")
		if strings.Contains(lines.Text(), "stays up until") {
			demo.Process.Signal(os.Interrupt)
		}
	}
	if err := demo.Wait(); err != nil {
		t.Fatalf("demo: %v:\n%s", err, &out)
	}
	wantOutput(t, out.String(), "All checks passed", "stock etcd  next write", "./etcdctl put", "./raftdv status")
}

func (r release) testScenarios(t *testing.T) {
	wantOutput(t, r.output(t, "./raftdv-lab", "storm", "scenarios/failover.yaml", "--dry-run"), "trials")
}

// testRemedies verifies that the commands for which the archive's raftdv-lab does not suffice say what
// they need.
func (r release) testRemedies(t *testing.T) {
	for args, want := range map[string]string{
		"attack":                        "releases omit it",
		"bench ordered --rows=durable":  "needs Go, and must run in a clone",
		"bench transport --ports=verbs": "use raftdv-lab-verbs",
	} {
		out, err := r.command(t, strings.Fields("./raftdv-lab "+args)...).CombinedOutput()
		if err == nil {
			t.Errorf("raftdv-lab %s succeeded, want an error", args)
		}
		wantOutput(t, string(out), want)
	}
}
