package patch

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"embed"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/raftdv/dv/internal/dev/toolchain"
)

// generator is the source of this package. It is part of the cache key of the copy.
//
//go:embed *.go all:_overlay
var generator embed.FS

// Options configures Generate.
type Options struct {
	// Root is the directory that contains the main module's go.mod.
	Root string
	// Dir is the directory for the copy of the server. The default is Root/.build.
	Dir string
	// ModFile is the module file to write, next to its checksum file. The default is Dir/go.mod.
	ModFile string
	// Require lists additional module@version requirements for ModFile. Their dependencies and
	// checksums are added too.
	Require []string
	// Replace lists additional old[@v]=new[@v] replacements for ModFile.
	Replace []string
	// IgnorePins makes Generate succeed even if pinned declarations differ from those that were reviewed.
	IgnorePins bool
}

func (o Options) withDefaults() Options {
	o.Dir = cmp.Or(o.Dir, filepath.Join(o.Root, ".build"))
	o.ModFile = cmp.Or(o.ModFile, filepath.Join(o.Dir, "go.mod"))
	return o
}

// A Result describes the output of Generate.
type Result struct {
	Version   string // version of the server module, with the suffix "+local" if a directory replaces it
	Original  string // directory of the unpatched server
	ServerDir string // directory of the patched copy
	ModFile   string // for go build -modfile
	Fresh     bool   // this call created the copy
	Ignored   string // report on the pinned declarations that differ, with Options.IgnorePins
}

// Generate creates the patched server and a module file that uses it. It is idempotent, and several
// processes may run it concurrently. If pinned declarations differ or hooks do not match, the error lists them all.
func Generate(ctx context.Context, o Options) (Result, error) {
	o = o.withDefaults()
	if err := os.MkdirAll(o.Dir, 0o755); err != nil {
		return Result{}, err
	}

	unlock, err := toolchain.Lock(filepath.Join(o.Dir, "lock"))
	if err != nil {
		return Result{}, err
	}
	defer unlock()
	removeStale(o.Dir)

	modules, err := findModules(ctx, o.Root)
	if err != nil {
		return Result{}, err
	}
	server := modules[serverModule]
	r := Result{Version: server.Version, Original: server.Dir, ModFile: o.ModFile}

	// The pins are checked even if the copy exists, because an earlier run may have ignored them.
	report, pinsErr := checkPins(ctx, modules)
	if o.IgnorePins {
		r.Ignored = report
	} else if report != "" {
		pinsErr = errors.New(report + "\n" + pinsRemedy)
	}

	r.ServerDir, r.Fresh, err = serverCopy(o.Dir, server)
	if err := errors.Join(pinsErr, err); err != nil {
		return r, err
	}
	return r, writeModFile(ctx, o, r.ServerDir)
}

// removeStale removes the temporary directories of interrupted runs. The caller must hold the lock,
// which guarantees that they are unused.
func removeStale(dir string) {
	for _, pattern := range []string{"server.tmp-*", "mod.tmp-*"} {
		stale, _ := filepath.Glob(filepath.Join(dir, pattern))
		for _, s := range stale {
			os.RemoveAll(s)
		}
	}
}

// serverCopy returns the directory of the patched copy and whether this call created it. The copy
// is renamed into place only when it is complete.
func serverCopy(dir string, mod module) (string, bool, error) {
	key, err := copyKey(mod)
	if err != nil {
		return "", false, err
	}

	dst := filepath.Join(dir, "server-"+mod.Version+"-"+key)
	if _, err := os.Stat(dst); err == nil {
		return dst, false, nil
	}

	tmp, err := os.MkdirTemp(dir, "server.tmp-")
	if err != nil {
		return "", false, err
	}
	defer os.RemoveAll(tmp)

	tree := filepath.Join(tmp, "server")
	if err := os.CopyFS(tree, os.DirFS(mod.Dir)); err != nil {
		return "", false, fmt.Errorf("copy the server: %w", err)
	}
	if err := patchTree(tree, mod.Version, hooks); err != nil {
		return "", false, err
	}
	return dst, true, os.Rename(tree, dst)
}

func copyKey(mod module) (string, error) {
	h := sha256.New()
	fmt.Fprintln(h, mod.Version, mod.Sum)
	err := hashFiles(h, generator)

	// A directory has no checksum, and can be edited at any time.
	if err == nil && mod.Sum == "" {
		err = hashFiles(h, os.DirFS(mod.Dir))
	}
	return hex.EncodeToString(h.Sum(nil))[:12], err
}

// hashFiles writes the regular files of tree to h, except the tests in its root.
func hashFiles(h hash.Hash, tree fs.FS) error {
	return fs.WalkDir(tree, ".", func(name string, d fs.DirEntry, err error) error {
		ownTest := strings.HasSuffix(name, "_test.go") && !strings.Contains(name, "/")
		if err != nil || !d.Type().IsRegular() || ownTest {
			return err
		}
		text, err := fs.ReadFile(tree, name)

		// The name and the length keep text that moves between files from yielding the same key.
		fmt.Fprintln(h, name, len(text))
		h.Write(text)
		return err
	})
}

// writeModFile copies go.mod and go.sum, adds the replacement of the server and the directives in
// o, and installs both files if they changed.
//
// The files are edited in a temporary directory, so that a concurrent build never reads half of one.
func writeModFile(ctx context.Context, o Options, serverDir string) error {
	tmp, err := os.MkdirTemp(o.Dir, "mod.tmp-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(tmp)

	mod := filepath.Join(tmp, "go.mod")
	if err := copyFiles(o.Root, tmp, "go.mod", "go.sum"); err != nil {
		return err
	}

	args := []string{"mod", "edit", "-replace=" + serverModule + "=" + replacement(o.Root, serverDir)}
	for _, r := range o.Replace {
		args = append(args, "-replace="+r)
	}
	if _, err := toolchain.Go(ctx, o.Root, append(args, mod)...); err != nil {
		return fmt.Errorf("write %s: %w", o.ModFile, err)
	}

	if len(o.Require) > 0 {
		get := append([]string{"get", "-t", "-modfile=" + mod}, o.Require...)
		if _, err := toolchain.Go(ctx, o.Root, get...); err != nil {
			return fmt.Errorf("add requirements to %s: %w", o.ModFile, err)
		}
	}

	if err := install(mod, o.ModFile); err != nil {
		return err
	}
	return install(sumOf(mod), sumOf(o.ModFile))
}

// replacement returns dir relative to root if it is inside root, so that the build does not depend
// on the location of the checkout.
func replacement(root, dir string) string {
	rel, err := filepath.Rel(root, dir)
	if err != nil || strings.HasPrefix(rel, "..") {
		return dir
	}

	// Without the prefix, the go command would take the directory for a module path.
	return "./" + filepath.ToSlash(rel)
}

func sumOf(mod string) string { return strings.TrimSuffix(mod, ".mod") + ".sum" }

func copyFiles(from, to string, names ...string) error {
	for _, n := range names {
		text, err := os.ReadFile(filepath.Join(from, n))
		if err != nil {
			return err
		}
		if err := os.WriteFile(filepath.Join(to, n), text, 0o644); err != nil {
			return err
		}
	}
	return nil
}

// install renames the first file to the second, unless their contents are equal. An unchanged file
// thus keeps its modification time.
func install(from, to string) error {
	text, err := os.ReadFile(from)
	if err != nil {
		return err
	}
	if old, err := os.ReadFile(to); err == nil && bytes.Equal(old, text) {
		return nil
	}
	return os.Rename(from, to)
}
