//go:build long

package packaging

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/version"

	"github.com/raftdv/dv/internal/dev/golden"
	"github.com/raftdv/dv/internal/dev/testenv"
)

// An imageStore is a temporary directory in which buildah keeps images and containers.
type imageStore string

// buildah runs a command of buildah that must succeed, and returns its output.
func (s imageStore) buildah(t *testing.T, args ...string) string {
	t.Helper()

	// The mount namespace ends with the command, so no mount can be left behind.
	command := []string{
		"unshare", "--mount", "env", "BUILDAH_ISOLATION=chroot", "buildah", "--log-level=error",
		"--storage-driver=vfs", "--root=" + string(s) + "/root", "--runroot=" + string(s) + "/run",
	}
	return strings.TrimSpace(run(t, append(command, args...)...))
}

// loadImage returns a store that holds only the released image.
func (r release) loadImage(t *testing.T) imageStore {
	t.Helper()
	store := imageStore(t.TempDir())

	// Debian 12's buildah fails on the compressed archive.
	archive := filepath.Join(t.TempDir(), "image.tar")
	run(t, "sh", "-c", `gzip --decompress <"$0" >"$1"`, r.image, archive)
	store.buildah(t, "pull", "docker-archive:"+archive)
	return store
}

// extendImage builds one of the archive's Dockerfiles, and returns the name of a container with the result.
func (r release) extendImage(t *testing.T, store imageStore, dockerfile string) string {
	t.Helper()
	file := filepath.Join(r.dir, "images", dockerfile)
	store.buildah(t, "build", "--pull-never", "--file="+file, "--tag=localhost/extended", r.dir)
	return store.buildah(t, "from", "--pull-never", "localhost/extended")
}

func (r release) testImage(t *testing.T) {
	store := r.loadImage(t)
	name := "localhost/raftdv/etcd:" + version.Version + "-dv"

	const format = "{{with .OCIv1}}{{.OS}}/{{.Architecture}} {{.Config.Cmd}} {{.Config.Env}}{{end}}"
	got := store.buildah(t, "inspect", "--type=image", "--format="+format, name)
	if want := "linux/" + r.arch + " [/usr/local/bin/etcd-dv] [PATH=/usr/local/bin]"; got != want {
		t.Errorf("the image's configuration is %q, want %q", got, want)
	}

	container := store.buildah(t, "from", "--pull-never", "--arch="+r.arch, name)
	dir := store.buildah(t, "mount", container)
	lines, err := Layout(dir)
	if err != nil {
		t.Fatal(err)
	}
	const licenses = "/usr/share/doc/raftdv/THIRD-PARTY/"
	lines = slices.DeleteFunc(lines, func(line string) bool { return strings.Contains(line, licenses) })
	golden.Compare(t, "testdata/image.txt", strings.Join(lines, "\n")+"\n")

	for _, program := range []string{"etcd-dv", "raftdv", "etcdctl", "etcdutl"} {
		binary := filepath.Join(dir, "usr/local/bin", program)
		run(t, "cmp", binary, filepath.Join(r.dir, program))
		if err := checkLicenses(binary, filepath.Join(dir, licenses)); err != nil {
			t.Errorf("%s: %v", program, err)
		}
	}
}

func (r release) testLabImage(t *testing.T) {
	store := r.loadImage(t)
	container := r.extendImage(t, store, "lab.Dockerfile")
	wantOutput(t, store.buildah(t, "run", container, "--", "raftdv-lab", "storm", "--help"), "--shard")
}

// testRDMAImage verifies that the server loads libibverbs and its drivers, and then fails because there
// is no RDMA device.
func (r release) testRDMAImage(t *testing.T) {
	testenv.Require(t, append(testenv.Debian(), testenv.Programs("debootstrap")...)...)
	store := r.loadImage(t)

	// The base image is made from Debian's packages, so the test needs no registry.
	base := store.buildah(t, "from", "scratch")
	run(t, "unshare", "--mount", "debootstrap", "--variant=minbase", "bookworm", store.buildah(t, "mount", base))
	store.buildah(t, "commit", base, "debian:bookworm-slim")

	container := r.extendImage(t, store, "rdma.Dockerfile")
	server := fmt.Sprintf("! timeout %.0f etcd --dv-fabrics=verbs --dv-mode=require "+
		"--listen-client-urls=http://127.0.0.1:0 --advertise-client-urls=http://127.0.0.1:0 "+
		"--listen-peer-urls=http://127.0.0.1:0", releasedCommandTimeout.Seconds())
	wantOutput(t, store.buildah(t, "run", container, "--", "sh", "-c", server), "this machine has no RDMA device")
}
