package hosts

import (
	"context"
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/raftdv/dv/internal/dev/toolchain"
)

// packages lists the Debian packages that every host has.
var packages = []string{
	"systemd-sysv", "dbus", "openssh-server", "sudo",
	"iproute2", "iptables", "nftables", "dnsmasq-base",
	"docker.io", "docker-cli", "docker-buildx", "docker-compose", "containerd", "containernetworking-plugins",
	"busybox-static", "ca-certificates", "curl", "git", "jq", "make", "procps", "qemu-user",
}

// recipe holds the arguments of mmdebstrap, except for the target directory.
var recipe = []string{
	"--variant=essential",
	"--include=" + strings.Join(packages, ","),
	"--dpkgopt=force-unsafe-io",
	"--dpkgopt=path-exclude=/usr/share/locale/*",
	"--dpkgopt=path-exclude=/usr/bin/qemu-*",
	"--dpkgopt=path-include=/usr/bin/qemu-aarch64",
	"trixie",
}

// rootFS returns the directory of the hosts' root file system, and builds it if it is not cached.
func rootFS(ctx context.Context) (string, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	hash := sha256.Sum256([]byte(strings.Join(recipe, " ")))
	dir := filepath.Join(cache, "raftdv", "hosts", fmt.Sprintf("%x", hash[:8]))
	if err := os.MkdirAll(filepath.Dir(dir), 0o700); err != nil {
		return "", err
	}

	unlock, err := toolchain.Lock(dir + ".lock")
	if err != nil {
		return "", err
	}
	defer unlock()

	if _, err := os.Stat(dir); err == nil {
		return dir, nil
	}

	// The namespaces ensure that an interrupted build leaves no mounts or processes behind.
	partial := dir + ".partial"
	if err := os.RemoveAll(partial); err != nil {
		return "", err
	}
	args := slices.Concat([]string{"--pid", "--mount-proc", "--kill-child", "mmdebstrap"}, recipe, []string{partial})
	if _, err := Output(exec.CommandContext(ctx, "unshare", args...)); err != nil {
		return "", fmt.Errorf("build the hosts' root file system: %w", err)
	}
	return dir, os.Rename(partial, dir)
}
