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

// guestFiles are what the guest has of the packages, with the libraries that they need.
var guestFiles = []string{
	// busybox has an ip, an unshare and a shell of its own, which can less, or prefer each other.
	"bin/busybox", "bin/dash", "usr/bin/unshare", "usr/bin/nsenter", "bin/ip", "sbin/tc",
	"usr/bin/rdma", "usr/bin/ibv_devinfo", "usr/bin/ibv_rc_pingpong",
	// Libraries that programs load while they run.
	"usr/lib/x86_64-linux-gnu/libibverbs.so.1", "usr/lib/x86_64-linux-gnu/librdmacm.so.1", "lib/x86_64-linux-gnu/libgcc_s.so.1",
	// How libibverbs finds what speaks to soft-RoCE.
	"etc/libibverbs.d/rxe.driver", "usr/lib/x86_64-linux-gnu/libibverbs/librxe-rdmav34.so",
}

// libraryDirs are where the packages have their libraries.
var libraryDirs = []string{"lib/x86_64-linux-gnu", "usr/lib/x86_64-linux-gnu"}

// modules are parts of the kernel that the guest loads, with those that they need.
var modules = []string{"virtio_pci", "virtio_console", "veth", "bridge", "crc32_generic", "rdma_rxe", "rdma_ucm", "sch_prio", "sch_netem", "sch_taprio", "cls_u32"}

// extractModules keeps the modules in a folder of their own, in the order in which they can be loaded.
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
			return fmt.Errorf("the kernel's module %s: %w", name, err)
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

// moduleDependencies returns the modules that one says it needs.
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

// addFiles puts what the guest has of the packages into its image. The folder usr is the root again, and so each file has one
// place, whatever its package calls it.
func (m machine) addFiles(to *image) error {
	errs := []error{to.link("usr", "."), to.link("sbin", "bin"), to.link("lib64", "lib/x86_64-linux-gnu"), to.link("bin/sh", "dash")}
	for _, name := range guestFiles {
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

// addLibraries adds the libraries that a program or a library needs, and those that these need.
func (m machine) addLibraries(to *image, file string) error {
	f, err := elf.Open(file)
	if err != nil {
		return nil // a script, or settings; who copies it says if it is not there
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
			return fmt.Errorf("%s needs %s, which the virtual machine lacks: add its package to packages in integration/vm", file, name)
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
