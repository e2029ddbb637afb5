package patch

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/aymanbagabas/go-udiff"
)

const pinsRemedy = `These changes may be fixes that raftdv's code lacks, or may break its assumptions.
A fix in code that raftdv replaces has no effect until it is repeated there.
Compare each change with the code that it names. Then:
  - If you did not mean to change etcd, return to the versions that raftdv requires, and drop any replace directive.
  - To build regardless, pass -ignore-pins (make build PATCHFLAGS=-ignore-pins).
  - To update raftdv, adapt that code, and run "go run ./cmd/etcd-dv-patch -accept-pins".`

// checkPins returns a report on the pinned declarations of modules that differ from those that were reviewed, or ""
// if none does.
func checkPins(ctx context.Context, modules map[string]module) (string, error) {
	current, err := readSource(treesOf(modules))
	if err != nil {
		return "", err
	}

	ctx, cancel := context.WithTimeout(ctx, maxDownloadTime)
	defer cancel()
	return parseReview(reviewText).report(current, func(path, version string) (fs.FS, error) {
		dir, err := findRelease(ctx, path, version)
		return os.DirFS(dir), err
	}), nil
}

// report describes the differences of current from r, or returns "" if there are none. A digest cannot show what has
// changed, so report calls open for the reviewed version of each module that differs.
func (r review) report(current source, open func(path, version string) (fs.FS, error)) string {
	differences := r.differences(current)
	if len(differences) == 0 {
		return ""
	}

	var b strings.Builder
	fmt.Fprintf(&b, "etcd has changed %d of the declarations that raftdv replaces or relies on:\n", len(differences))
	for _, path := range modulePaths {
		targets := slices.DeleteFunc(slices.Clone(differences), func(t target) bool { return t.module != path })
		if len(targets) == 0 {
			continue
		}

		var reviewed source
		tree, err := open(path, r[path])
		if err == nil {
			reviewed, err = readSource(map[string]fs.FS{path: tree})
		}
		for _, t := range targets {
			r.describe(&b, t, reviewed[t], current[t])
		}
		if err != nil {
			fmt.Fprintf(&b, "\nThe changes cannot be shown without the reviewed version, %s@%s: %v\n", path, r[path], err)
		}
	}
	return b.String()
}

// describe writes the part of a report about t. It shows the change if old is what was reviewed.
func (r review) describe(b *strings.Builder, t target, old, now declaration) {
	switch {
	case now.text == "":
		fmt.Fprintf(b, "\n%v is missing.\n", t)
	case r[t.String()] == "":
		fmt.Fprintf(b, "\n%v in %s has a new pin.\n", t, now.file)
	default:
		fmt.Fprintf(b, "\n%v has changed in %s.\n", t, now.file)
	}

	for _, p := range pins {
		if slices.Contains(p.targets(), t) {
			fmt.Fprintf(b, "  Check %s (hook %s):\n    %s\n", p.ours, strings.ReplaceAll(p.hooks, " ", ", "), p.reason)
		}
	}

	if now.text != "" && r.accepts(t, old) {
		for line := range strings.Lines(udiff.Unified(r[t.module], "this build", old.text, now.text)) {
			b.WriteString("  " + line)
		}
	}
}

// AcceptPins records the pinned declarations of the modules in root's go.mod as reviewed. root must be a clone of
// raftdv. The result takes effect when this package is compiled again.
func AcceptPins(ctx context.Context, root string) error {
	file := filepath.Join(root, reviewFile)
	if _, err := os.Stat(file); err != nil {
		return fmt.Errorf("accept the pins: %w: run this in a clone of raftdv, or pass -ignore-pins instead", err)
	}

	modules, err := findModules(ctx, root)
	if err != nil {
		return err
	}
	current, err := readSource(treesOf(modules))
	if err != nil {
		return err
	}
	if err := current.complete(); err != nil {
		return err
	}
	return os.WriteFile(file, []byte(formatReview(modules, current)), 0o644)
}

// complete returns an error that lists the missing declarations, if there are any. Accepting one would leave its
// successor without a pin.
func (s source) complete() error {
	var errs []error
	for _, t := range s.targets() {
		if s[t].text == "" {
			errs = append(errs, fmt.Errorf("%v is missing: name its successor in internal/etcd/patch/pins_*.go", t))
		}
	}
	return errors.Join(errs...)
}
