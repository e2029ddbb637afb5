package vm

import (
	"debug/elf"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// guestFiles lists the files from the packages that are copied into the guest, together with their
// shared libraries.
var guestFiles = []string{
	// busybox has its own ip, unshare and shell, but they lack features or call each other in
	// preference to the real commands.
	"bin/busybox", "bin/dash", "usr/bin/unshare", "usr/bin/nsenter", "bin/ip", "sbin/tc",
	"usr/bin/rdma", "usr/bin/ibv_devinfo", "usr/bin/ibv_rc_pingpong", "usr/sbin/ptp4l",
	// These libraries are loaded with dlopen.
	"usr/lib/x86_64-linux-gnu/libibverbs.so.1", "usr/lib/x86_64-linux-gnu/librdmacm.so.1", "lib/x86_64-linux-gnu/libgcc_s.so.1",
	// These files provide the soft-RoCE driver for libibverbs.
	"etc/libibverbs.d/rxe.driver", "usr/lib/x86_64-linux-gnu/libibverbs/librxe-rdmav34.so",
}

// systemdFiles lists the files that Config.Systemd adds to guestFiles.
var systemdFiles = []string{"lib/systemd/systemd", "lib/systemd/system/sysinit.target", "lib/systemd/system/basic.target"}

// libraryDirs lists the directories in which the packages install shared libraries.
var libraryDirs = []string{"lib/x86_64-linux-gnu", "usr/lib/x86_64-linux-gnu", "usr/lib/x86_64-linux-gnu/systemd"}

// modules lists the kernel modules that the guest loads, together with their dependencies.
var modules = []string{
	"virtio_pci", "virtio_console", "veth", "bridge", "crc32_generic", "rdma_rxe", "rdma_ucm", "sch_prio", "sch_netem",
	"sch_taprio", "sch_tbf", "cls_u32", "8021q",
	// A Server needs these. ext4 uses crc32c, but does not declare it as a dependency.
	"virtio_net", "virtio_blk", "crc32c_generic", "ext4",
}

// extractModules moves the required kernel modules to a separate directory, with file names that
// sort in load order.
func (m machine) extractModules() error {
	files := map[string]string{}
	err := filepath.WalkDir(m.path("root/lib/modules"), func(p string, _ fs.DirEntry, err error) error {
		if name, ok := strings.CutSuffix(filepath.Base(p), ".ko"); ok {
			files[strings.ReplaceAll(name, "-", "_")] = p
		}
		return err
	})
	if err != nil {
		return err
	}
	taken := map[string]bool{}
	var take func(name string) error
	take = func(name string) error {
		if taken[name] {
			return nil
		}
		taken[name] = true
		needed, err := moduleDependencies(files[name])
		if err != nil {
			return fmt.Errorf("read the dependencies of kernel module %s: %w", name, err)
		}
		for _, n := range needed {
			if err := take(n); err != nil {
				return err
			}
		}
		at, err := filepath.Glob(m.path("modules/*"))
		return errors.Join(err, os.Rename(files[name], m.path(fmt.Sprintf("modules/%02d-%s.ko", len(at), name))))
	}
	if err := os.Mkdir(m.path("modules"), 0o755); err != nil {
		return err
	}
	for _, name := range modules {
		if err := take(name); err != nil {
			return err
		}
	}
	return nil
}

// moduleDependencies returns the dependencies that a kernel module declares.
func moduleDependencies(file string) ([]string, error) {
	f, err := elf.Open(file)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := f.Section(".modinfo").Data()
	if err != nil {
		return nil, err
	}
	for field := range strings.SplitSeq(string(info), "\x00") {
		if names, ok := strings.CutPrefix(field, "depends="); ok && names != "" {
			return strings.Split(names, ","), nil
		}
	}
	return nil, nil
}

// addFiles copies the named files and the kernel modules into the image. /usr is a symbolic link to /,
// so each file has a single location regardless of its path in the package.
func (m machine) addFiles(to *image, names []string) error {
	errs := []error{to.link("usr", "."), to.link("sbin", "bin"), to.link("lib64", "lib/x86_64-linux-gnu"), to.link("bin/sh", "dash")}
	for _, name := range names {
		errs = append(errs, to.copy(guestName(name), m.path("root/"+name)), m.addLibraries(to, m.path("root/"+name)))
	}
	return errors.Join(append(errs, to.copy("modules", m.path("modules")))...)
}

func guestName(name string) string {
	name = strings.TrimPrefix(name, "usr/")
	if rest, ok := strings.CutPrefix(name, "sbin/"); ok {
		return "bin/" + rest
	}
	return name
}

// addLibraries adds the shared libraries that file depends on, recursively.
func (m machine) addLibraries(to *image, file string) error {
	f, err := elf.Open(file)
	if err != nil {
		return nil // not an ELF file; if it is missing, copying it reports the error
	}
	defer f.Close()
	names, err := f.ImportedLibraries()
	if err != nil {
		return err
	}
	for _, name := range names {
		i := slices.IndexFunc(libraryDirs, func(dir string) bool {
			_, err := os.Stat(m.path(path.Join("root", dir, name)))
			return err == nil
		})
		if i < 0 {
			return fmt.Errorf(
				"%s needs the library %s, which the virtual machine lacks: add its Debian package to the list in integration/rig/vm/packages.go",
				file,
				name,
			)
		}
		from, at := m.path(path.Join("root", libraryDirs[i], name)), path.Join(libraryDirs[0], name)
		if to.written[at] {
			continue
		}
		if err := errors.Join(to.copy(at, from), m.addLibraries(to, from)); err != nil {
			return err
		}
	}
	return nil
}
