package archtest

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// maxFile is the size in bytes above which a file is assumed to be committed by mistake.
const maxFile = 1 << 20

// top lists the entries that are allowed at the top level. Those marked true are required.
var top = map[string]bool{
	"go.mod": true, "go.sum": true,
	"raftdv": true, "ordered": true, "barrier": true, "fabric": true,
	"cmd": true, "integration": true, "docs": true, "internal": true,
	"Dockerfile": true, "Makefile": true,
	"README.md": true, "LICENSE": true, "CHANGELOG.md": true, "CONTRIBUTING.md": true, "SECURITY.md": true,
	".ci": true, ".gitignore": true,
	"NOTICE": true, ".github": true, ".golangci.yml": true,
}

// TopLevel checks that the top level has all required entries and no unknown ones.
func TopLevel(t Tree) (faults []string, err error) {
	present := map[string]bool{}
	for _, f := range t.Files {
		name, _, _ := strings.Cut(f, "/")
		if _, known := top[name]; !known && !present[name] {
			faults = append(faults, fault(name, "does not belong at the top level"))
		}
		present[name] = true
	}

	for name, must := range top {
		if must && !present[name] {
			faults = append(faults, fault(name, "is missing"))
		}
	}
	slices.Sort(faults)
	return faults, nil
}

// Sizes checks that no file is larger than maxFile.
func Sizes(t Tree) (faults []string, err error) {
	for _, f := range t.Files {
		info, err := os.Stat(filepath.Join(t.Root, filepath.FromSlash(f)))
		if err != nil {
			return nil, err
		}
		if info.Size() > maxFile {
			faults = append(faults, fault(f, "%d bytes exceeds the limit of %d", info.Size(), maxFile))
		}
	}
	return faults, nil
}
