package archtest

import (
	"go/parser"
	"maps"
	"path"
	"slices"
	"strings"
)

const (
	etcdServer = "go.etcd.io/etcd/server"
	etcdAPI    = "go.etcd.io/etcd/api"
)

// isLibrary reports whether the package in dir is meant for programs other than etcd.
func isLibrary(dir string) bool {
	if within(dir, "raftdv/etcdhook") {
		return false
	}
	return within(dir, "raftdv") || within(dir, "internal/transport") || isExample(dir)
}

// EtcdServer checks that the packages for programs other than etcd, such as raftdv and
// raftdv/multiraft, depend neither on etcd's server nor on its API, directly or through this repository's
// packages.
func EtcdServer(t Tree) (faults []string, err error) {
	imports, err := t.imports()
	if err != nil {
		return nil, err
	}

	direct := map[string]string{} // by package, a file that imports the server or the API
	for _, f := range t.GoFiles() {
		if strings.HasSuffix(f, "_test.go") {
			continue
		}
		file, err := t.parse(f, parser.ImportsOnly)
		if err != nil {
			return nil, err
		}
		for _, spec := range file.Imports {
			imported := strings.Trim(spec.Path.Value, "\"`")
			if within(imported, etcdServer) || within(imported, etcdAPI) {
				direct[path.Dir(f)] = f
			}
		}
	}

	for _, dir := range slices.Sorted(maps.Keys(imports)) {
		if !isLibrary(dir) {
			continue
		}

		// Search breadth first, so that the nearest offender is reported.
		deps := []string{dir}
		for i := 0; i < len(deps); i++ {
			if f, ok := direct[deps[i]]; ok {
				faults = append(faults, fault(dir, "depends on etcd's server or API through %s: "+
					"move that code to internal/etcd/compat or raftdv/etcdhook", f))
				break
			}
			for _, next := range imports[deps[i]] {
				if !slices.Contains(deps, next) {
					deps = append(deps, next)
				}
			}
		}
	}
	return faults, nil
}
