//go:build e2e

package packaging

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// An Engine builds images and runs containers in a private storage directory, without using the
// machine's images or containers. It leaves behind only empty podman and crun directories under
// /run, and buildah's layer index in /var/lib/containers/cache.
type Engine struct {
	dir    string
	env    []string
	inside *Namespace // the namespace in which podman runs
}

// NewEngine returns an engine that stores its data in dir, which must exist and have a few hundred
// megabytes free. podman runs in the namespace inside, and buildah runs outside it.
func NewEngine(dir string, inside *Namespace) (*Engine, error) {
	e := &Engine{dir: dir, inside: inside}
	files := map[string]string{
		"storage.conf": fmt.Sprintf("[storage]\ndriver = \"vfs\"\ngraphroot = %q\nrunroot = %q\n", e.path("root"), e.path("run")),
		// Use file locks, because shared memory locks would outlive the directory.
		"containers.conf": fmt.Sprintf(`[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
lock_type = "file"
runtime = "crun"
static_dir = %q
tmp_dir = %q
volume_path = %q
[containers]
cgroups = "disabled"
log_driver = "k8s-file"
default_ulimits = [%s]
`, e.path("static"), e.path("libpod"), e.path("volumes"), ulimits()),
		"registries.conf": "unqualified-search-registries = []\n",
	}
	for name, text := range files {
		if err := os.WriteFile(e.path(name), []byte(text), 0o644); err != nil {
			return nil, err
		}
	}
	if err := os.Mkdir(e.path("tmp"), 0o755); err != nil {
		return nil, err
	}
	e.env = append(os.Environ(), "CONTAINERS_STORAGE_CONF="+e.path("storage.conf"),
		"CONTAINERS_REGISTRIES_CONF="+e.path("registries.conf"), "TMPDIR="+e.path("tmp"), "BUILDAH_ISOLATION=chroot")
	return e, nil
}

func (e *Engine) path(name string) string { return filepath.Join(e.dir, name) }

// maxUlimit caps the containers' resource limits, because podman's defaults may exceed what this
// process is allowed to set.
const maxUlimit = 4096

func ulimits() string {
	var all []string
	for name, which := range map[string]int{"nofile": unix.RLIMIT_NOFILE, "nproc": unix.RLIMIT_NPROC} {
		n := uint64(maxUlimit)
		var l unix.Rlimit
		if err := unix.Getrlimit(which, &l); err == nil {
			n = min(n, l.Cur)
		}
		all = append(all, fmt.Sprintf(`"%s=%d:%d"`, name, n, n))
	}
	return strings.Join(all, ", ")
}

func (e *Engine) buildah(ctx context.Context, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, "buildah", args...)
	cmd.Env = e.env
	return e.run(cmd)
}

func (e *Engine) podman(ctx context.Context, args ...string) (string, error) {
	return e.run(e.podmanCommand(ctx, args...))
}

// podmanCommand returns a podman command that uses containers.conf. buildah does not get that file,
// because it interprets the settings differently.
func (e *Engine) podmanCommand(ctx context.Context, args ...string) *exec.Cmd {
	cmd := e.inside.Command(ctx, append([]string{"podman"}, args...)...)
	cmd.Env = append(slices.Clone(e.env), "CONTAINERS_CONF="+e.path("containers.conf"))
	return cmd
}

func (e *Engine) run(cmd *exec.Cmd) (string, error) {
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	if err := cmd.Run(); err != nil {
		return "", fmt.Errorf("%s: %w:\n%s%s", strings.Join(cmd.Args, " "), err, tail(stdout.String()), tail(stderr.String()))
	}
	return strings.TrimSpace(stdout.String()), nil
}

// maxTail is the number of bytes of a command's output that an error includes.
const maxTail = 4 << 10

func tail(text string) string { return text[max(0, len(text)-maxTail):] }

// goBase is the name of the local image that replaces GO_IMAGE.
const goBase = "localhost/raftdv-test-go"

// GoBase builds an image that contains only symbolic links and empty directories, and returns the
// volumes that mount this machine's Go installation, tools and caches into it. If debian is true,
// the image is instead built from Debian packages and contains its own tools.
func (e *Engine) GoBase(ctx context.Context, debian bool) (volumes []string, err error) {
	dirs, err := goEnv(ctx, "GOROOT", "GOMODCACHE", "GOCACHE")
	if err != nil {
		return nil, err
	}
	volumes = []string{dirs[0] + ":/go/root:ro", dirs[1] + ":/go/mod", dirs[2] + ":/go/build"}
	rootfs := e.path("base")
	if debian {
		_, err = e.run(exec.CommandContext(ctx, "debootstrap", "--variant=minbase", "--include=ca-certificates,gcc,git,libc6-dev,make", "bookworm", rootfs))
	} else {
		// awk and other commands are links into /etc/alternatives
		volumes = append(volumes, "/usr:/usr:ro", "/etc/alternatives:/etc/alternatives:ro")
		err = layOutBase(rootfs)
	}
	if err != nil {
		return nil, err
	}
	if err := copyTrustedAuthorities(rootfs); err != nil {
		return nil, err
	}

	const text = "FROM scratch\nCOPY . /\nENV PATH=/go/root/bin:/usr/local/bin:/usr/sbin:/usr/bin HOME=/go GOROOT=/go/root GOTOOLCHAIN=local GOMODCACHE=/go/mod GOCACHE=/go/build\n"
	file := e.path("base.Dockerfile")
	if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
		return nil, err
	}
	_, err = e.buildah(ctx, "build", "-t", goBase, "-f", file, rootfs)
	return volumes, err
}

func layOutBase(rootfs string) error {
	for _, dir := range []string{"usr", "etc/alternatives", "etc/ssl/certs", "go/root", "go/mod", "go/build", "var/tmp", "dev", "proc", "sys"} {
		if err := os.MkdirAll(filepath.Join(rootfs, dir), 0o755); err != nil {
			return err
		}
	}
	if err := os.Mkdir(filepath.Join(rootfs, "tmp"), 0o1777); err != nil {
		return err
	}
	for _, link := range []string{"bin", "sbin", "lib", "lib64"} {
		if err := os.Symlink("usr/"+link, filepath.Join(rootfs, link)); err != nil {
			return err
		}
	}
	return nil
}

// copyTrustedAuthorities lets a build in rootfs trust the same certificate authorities as this
// machine, whose module proxy may have a private one.
func copyTrustedAuthorities(rootfs string) error {
	const certificates = "etc/ssl/certs/ca-certificates.crt"
	text, err := os.ReadFile("/" + certificates)
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(rootfs, certificates), text, 0o644)
}

func goEnv(ctx context.Context, names ...string) ([]string, error) {
	out, err := exec.CommandContext(ctx, "go", append([]string{"env"}, names...)...).Output()
	values := strings.Split(strings.TrimSpace(string(out)), "\n")
	if err == nil && len(values) != len(names) {
		err = fmt.Errorf("go env %v printed %q, want one line per variable", names, out)
	}
	return values, err
}

// Build builds image from the Dockerfile in the directory context, on top of goBase. It passes args
// to buildah.
func (e *Engine) Build(ctx context.Context, context, image string, volumes []string, args ...string) error {
	proxy, err := goEnv(ctx, "GOPROXY")
	if err != nil {
		return err
	}
	args = append([]string{"build", "--pull-never", "--build-arg", "GO_IMAGE=" + goBase, "--build-arg", "GOPROXY=" + proxy[0]}, args...)
	for _, v := range volumes {
		args = append(args, "-v", v)
	}
	_, err = e.buildah(ctx, append(args, "-t", image, context)...)
	return err
}

// An ImageConfig holds the defaults with which an image's containers start.
type ImageConfig struct {
	ExposedPorts map[string]struct{}
	Env          []string
	Cmd          []string
	Entrypoint   []string
	WorkingDir   string
	User         string
}

// Inspect returns the configuration of an image.
func (e *Engine) Inspect(ctx context.Context, image string) (c ImageConfig, err error) {
	text, err := e.buildah(ctx, "inspect", "--type", "image", image)
	if err != nil {
		return c, err
	}
	var all struct {
		OCIv1 struct {
			Config ImageConfig `json:"config"`
		}
	}
	err = json.Unmarshal([]byte(text), &all)
	return all.OCIv1.Config, err
}

// Mounted mounts the file system of image and calls f with the mount point.
func (e *Engine) Mounted(ctx context.Context, image string, f func(dir string) error) error {
	container, err := e.buildah(ctx, "from", "--pull-never", image)
	if err != nil {
		return err
	}
	dir, err := e.buildah(ctx, "mount", container)
	if err == nil {
		err = f(dir)
	}
	_, gone := e.buildah(ctx, "rm", container)
	return errors.Join(err, gone)
}
