package vm

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"

	"github.com/raftdv/dv/integration/rig/guard"
	"github.com/raftdv/dv/internal/dev/toolchain"
)

// packages lists the Debian packages that the machine is built from. apt adds their dependencies.
var packages = []string{
	"qemu-system-x86", "linux-image-amd64", "xz-utils", "e2fsprogs",
	"busybox-static", "dash", "util-linux", "iproute2", "ibverbs-utils", "ibverbs-providers", "librdmacm1", "libibverbs-dev",
	"linuxptp", "systemd",
}

// A machine is a directory that contains the unpacked packages, the kernel and its modules.
type machine struct{ dir string }

func (m machine) path(name string) string { return filepath.Join(m.dir, name) }

// open returns the machine in the user's cache directory, and builds it if necessary. Checkouts that need
// the same packages and modules share one machine, and concurrent processes wait for its build.
func open(ctx context.Context) (machine, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return machine{}, fmt.Errorf("find a directory for the virtual machine: %w", err)
	}
	recipe := fmt.Sprintln(packages, modules)
	name := fmt.Sprintf("vm-%08x", crc32.ChecksumIEEE([]byte(recipe)))
	m := machine{dir: filepath.Join(cache, "raftdv", name)}
	if err := os.MkdirAll(m.dir, 0o755); err != nil {
		return machine{}, err
	}

	unlock, err := toolchain.Lock(m.dir + ".lock")
	if err != nil {
		return machine{}, err
	}
	defer unlock()

	// The file "recipe" is written last, so an interrupted build is redone.
	if made, _ := os.ReadFile(m.path("recipe")); string(made) == recipe {
		return m, nil
	}
	if err := m.build(ctx); err != nil {
		return machine{}, errors.Join(fmt.Errorf("build virtual machine: %w", err), os.RemoveAll(m.dir))
	}
	return m, os.WriteFile(m.path("recipe"), []byte(recipe), 0o644)
}

func (m machine) build(ctx context.Context) error {
	// Other systems lack this file, and checkHost reports that.
	version, _ := os.ReadFile("/etc/debian_version")
	if err := checkHost(runtime.GOARCH, string(version)); err != nil {
		return err
	}
	if err := errors.Join(os.RemoveAll(m.dir), os.MkdirAll(m.path("apt"), 0o755)); err != nil {
		return err
	}
	if err := m.download(ctx); ctx.Err() != nil {
		return context.Cause(ctx)
	} else if err != nil {
		return fmt.Errorf("download Debian packages: %w: %w\ncheck the network and the mirrors in /etc/apt",
			guard.ErrUnavailable, err)
	}
	debs, err := filepath.Glob(m.path("apt/archives/*.deb"))
	if err != nil {
		return err
	}
	for _, deb := range debs {
		if _, err := output(exec.CommandContext(ctx, "dpkg-deb", "--extract", deb, m.path("root"))); err != nil {
			return err
		}
	}
	if err := errors.Join(m.extractKernel(ctx), m.extractModules()); err != nil {
		return fmt.Errorf("the downloaded packages do not have the expected Debian 12 layout: %w", err)
	}
	// Remove the files that are no longer needed.
	for _, name := range []string{"apt", "root/boot", "root/lib/modules", "root/usr/share/doc", "root/usr/share/locale"} {
		if err := os.RemoveAll(m.path(name)); err != nil {
			return err
		}
	}
	return nil
}

// checkHost returns an error unless the machine can be built on a host with the given GOARCH and contents
// of /etc/debian_version. The packages of other releases have another layout.
func checkHost(arch, debianVersion string) error {
	if arch != "amd64" {
		return fmt.Errorf("%w: the virtual machine needs an x86-64 host, not %s", guard.ErrUnavailable, arch)
	}
	if !strings.HasPrefix(debianVersion, "12.") {
		return fmt.Errorf("%w: this host does not run Debian 12, whose packages the virtual machine consists of: "+
			"install Docker or Podman, and repeat the command in a container:\n"+
			`docker run --rm -it -v "$PWD":/src -w /src -e GOFLAGS=-buildvcs=false golang:1.27-bookworm`,
			guard.ErrUnavailable)
	}
	return nil
}

// download fetches the packages with a private, empty apt state, so that apt downloads all
// dependencies and does not need root.
func (m machine) download(ctx context.Context) error {
	dir := m.path("apt")
	if err := os.WriteFile(filepath.Join(dir, "status"), nil, 0o644); err != nil {
		return err
	}
	options := []string{
		"-qq", "-o", "Dir::State=" + dir, "-o", "Dir::State::status=" + dir + "/status", "-o", "Dir::Cache=" + dir,
		"-o", "APT::Update::Error-Mode=any",
		// As root, apt would otherwise download as a user that cannot write to this directory.
		"-o", "APT::Sandbox::User=root",
	}
	if _, err := output(exec.CommandContext(ctx, "apt-get", append(options, "update")...)); err != nil {
		return err
	}
	options = append(options, "install", "--yes", "--download-only", "--no-install-recommends")
	_, err := output(exec.CommandContext(ctx, "apt-get", append(options, packages...)...))
	return err
}

// extractKernel decompresses the kernel from its bzImage, using the header offsets of the Linux x86
// boot protocol. QEMU boots the uncompressed kernel immediately, whereas the emulated CPU would
// need ten seconds to decompress it.
func (m machine) extractKernel(ctx context.Context) error {
	const sectors, payload = 0x1f1, 0x248
	files, err := filepath.Glob(m.path("root/boot/vmlinuz-*"))
	if err != nil || len(files) != 1 {
		return fmt.Errorf("want exactly one kernel image in the downloaded packages, found %q", files)
	}
	b, err := os.ReadFile(files[0])
	if err != nil {
		return err
	}
	begin := (int(b[sectors])+1)*512 + int(binary.LittleEndian.Uint32(b[payload:]))
	// The last four bytes of the payload hold the uncompressed size.
	end := begin + int(binary.LittleEndian.Uint32(b[payload+4:])) - 4
	packed := m.path("kernel.xz")
	if err := os.WriteFile(packed, b[begin:end], 0o644); err != nil {
		return err
	}
	_, err = output(m.command(ctx, "usr/bin/xz", "--decompress", packed))
	return err
}

// command returns a command that runs the binary at the path name in the packages. It uses their own
// loader and libraries, because the host's may be incompatible.
func (m machine) command(ctx context.Context, name string, args ...string) *exec.Cmd {
	libraries := make([]string, len(libraryDirs))
	for i, dir := range libraryDirs {
		libraries[i] = m.path("root/" + dir)
	}
	loader := []string{"--library-path", strings.Join(libraries, ":"), m.path("root/" + name)}
	cmd := exec.CommandContext(ctx, m.path("root/lib/x86_64-linux-gnu/ld-linux-x86-64.so.2"), append(loader, args...)...)
	cmd.Env = append(os.Environ(), "QEMU_MODULE_DIR="+m.path("root/usr/lib/x86_64-linux-gnu/qemu"))
	return cmd
}

// output runs cmd and returns its standard output. The error includes its standard error.
func output(cmd *exec.Cmd) ([]byte, error) {
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = errors.Join(err, errors.New(strings.TrimSpace(stderr.String())))
		return nil, fmt.Errorf("%s: %w", filepath.Base(cmd.Path), err)
	}
	return out, nil
}

// CFlags returns CGO_CFLAGS for code that uses libibverbs. They consist of the go command's
// defaults and the include directory.
func CFlags(ctx context.Context) (string, error) {
	m, err := open(ctx)
	if err != nil {
		return "", err
	}
	return "-g -O2 -I" + m.path("root/usr/include"), nil
}
