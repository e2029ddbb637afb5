package archtest

import (
	"bytes"
	"fmt"
	"go/parser"
	"maps"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// PackageDocs checks that every package has a package comment in doc.go.
func PackageDocs(t Tree) (faults []string, err error) {
	dirs := map[string]bool{} // true if the directory has a doc.go
	for _, f := range t.GoFiles() {
		if !strings.HasSuffix(f, "_test.go") {
			dirs[path.Dir(f)] = dirs[path.Dir(f)] || path.Base(f) == "doc.go"
		}
	}

	for _, dir := range slices.Sorted(maps.Keys(dirs)) {
		if !dirs[dir] {
			faults = append(faults, fault(dir, "has no doc.go"))
			continue
		}

		name := path.Join(dir, "doc.go")
		file, err := t.parse(name, parser.ParseComments|parser.PackageClauseOnly)
		if err != nil {
			return nil, err
		}

		starts := docStarts(file.Name.Name, dir)
		if !slices.ContainsFunc(starts, func(s string) bool { return strings.HasPrefix(file.Doc.Text(), s) }) {
			faults = append(faults, fault(name, "the package comment does not start with %q", starts))
		}
	}
	return faults, nil
}

// docStarts returns the conventional first words of the comment on a package or command.
func docStarts(pkg, dir string) []string {
	if pkg != "main" {
		return []string{"Package " + pkg + " "}
	}
	base := path.Base(dir)
	return []string{strings.ToUpper(base[:1]) + base[1:] + " ", "Command " + base + " "}
}

// Formatted checks that all Go files are formatted with gofmt -s.
func Formatted(t Tree) (faults []string, err error) {
	files := t.GoFiles()
	if len(files) == 0 {
		return nil, nil
	}
	gofmt, err := findGofmt()
	if err != nil {
		return nil, err
	}

	cmd := exec.Command(gofmt, append([]string{"-s", "-l"}, files...)...)
	cmd.Dir = t.Root
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("gofmt: %w: %s", err, stderr.Bytes())
	}

	for name := range strings.Lines(string(out)) {
		faults = append(faults, fault(strings.TrimSpace(name), "is not formatted with gofmt -s"))
	}
	return faults, nil
}

// findGofmt returns the path of gofmt, preferring the one that belongs to the go command in use.
func findGofmt() (string, error) {
	if root, err := exec.Command("go", "env", "GOROOT").Output(); err == nil {
		own := filepath.Join(strings.TrimSpace(string(root)), "bin", "gofmt")
		if _, err := exec.LookPath(own); err == nil {
			return own, nil
		}
	}
	path, err := exec.LookPath("gofmt")
	if err != nil {
		return "", fmt.Errorf("find gofmt: %w", err)
	}
	return path, nil
}

// wallClock matches conversions between a time and a Unix timestamp, which discard the monotonic
// clock reading.
var wallClock = regexp.MustCompile(`\btime\.Unix\(|(?i:now)(\(\))?\.UnixNano\(`)

// monotonic lists the layers that Clocks checks.
var monotonic = []string{"fabric", "mesh", "core", "transport", "raftdv", "etcd", "etcdhook"}

// Clocks checks that the transport's packages do not measure time with the wall clock, which can
// jump.
func Clocks(t Tree) (faults []string, err error) {
	for _, f := range t.GoFiles() {
		checked := slices.Contains(monotonic, layerOf(f)) || within(f, "internal/ops/sidecar")
		if !checked || strings.HasSuffix(f, "_test.go") {
			continue
		}

		text, err := t.read(f)
		if err != nil {
			return nil, err
		}
		for i, line := range strings.Split(string(text), "\n") {
			if wallClock.MatchString(line) {
				faults = append(faults, fault(f, "line %d measures time with the wall clock: "+
					"use a time.Time or a timing.Instant", i+1))
			}
		}
	}
	return faults, nil
}
