package archtest

import (
	"go/parser"
	"slices"
	"strconv"
	"strings"
)

const module = "github.com/raftdv/dv"

// A layer is a set of directories whose packages may import each other and those of lower layers.
type layer struct {
	name string
	dirs []string
	// testsUpTo, if not empty, names a higher layer up to which the tests may import.
	testsUpTo string
}

// layers lists the layers from the lowest to the highest.
var layers = []layer{
	{name: "helpers", dirs: []string{"internal/base", "internal/dev", "internal/etcd/patch"}},
	{name: "fabric", dirs: []string{"fabric"}, testsUpTo: "mesh"},
	{name: "mesh", dirs: []string{"fabric/mesh", "internal/network"}},
	{name: "order", dirs: []string{"barrier/frontier", "internal/order"}},
	{name: "barrier", dirs: []string{"barrier"}},
	{name: "ordered", dirs: []string{"ordered"}},
	{name: "core", dirs: []string{"internal/core"}},
	{name: "transport", dirs: []string{"internal/transport", "raftdv/status"}, testsUpTo: "etcd"},
	{name: "raftdv", dirs: []string{"raftdv"}, testsUpTo: "etcd"},
	{name: "etcd", dirs: []string{"internal/etcd"}},
	{name: "etcdhook", dirs: []string{"raftdv/etcdhook", "internal/etcd/patch/waltest"}},
	{name: "ops", dirs: []string{"internal/ops"}},
	{name: "integration", dirs: []string{"integration"}},
	{name: "cmd", dirs: []string{
		"cmd", "fabric/mesh/examples", "ordered/examples", "raftdv/examples", "raftdv/multiraft/examples",
	}},
}

// rank returns the index of the named layer, or -1 if there is none.
func rank(name string) int {
	return slices.IndexFunc(layers, func(l layer) bool { return l.name == name })
}

// layerOf returns the layer of the innermost listed directory that contains path, or "" if there is
// none. The path starts at the repository's root.
func layerOf(path string) string {
	var name, innermost string
	for _, l := range layers {
		for _, dir := range l.dirs {
			if within(path, dir) && len(dir) > len(innermost) {
				name = l.name
				innermost = dir
			}
		}
	}
	return name
}

// Layers checks that every file belongs to a layer, that imports point down the table of layers, that
// the layers below the core know nothing of raft, and that the root module does not import the
// integration module.
func Layers(t Tree) (faults []string, err error) {
	for _, f := range t.GoFiles() {
		if layerOf(f) == "" {
			faults = append(faults, fault(f, "belongs to no layer: move it, or add its directory to the table"))
			continue
		}

		file, err := t.parse(f, parser.ImportsOnly)
		if err != nil {
			return nil, err
		}
		for _, spec := range file.Imports {
			imported, err := strconv.Unquote(spec.Path.Value)
			if err != nil {
				return nil, err
			}
			if why := badImport(f, imported); why != "" {
				faults = append(faults, fault(f, "imports %s: %s", imported, why))
			}
		}
	}
	return faults, nil
}

// badImport returns the reason why file must not import the package, or "" if the import is
// allowed.
func badImport(file, imported string) string {
	layer := layerOf(file)
	test := strings.HasSuffix(file, "_test.go")
	if !test && rank(layer) < rank("core") {
		if within(imported, "go.etcd.io/raft") || within(imported, etcdServer) {
			return layer + " must not depend on raft"
		}
		if layer != "helpers" && within(imported, "go.etcd.io") {
			return layer + " must not depend on etcd"
		}
	}
	if imported == "go.uber.org/zap/zaptest" && !within(file, "internal/dev/testlog") {
		return "use internal/dev/testlog, which stops logging when the test ends"
	}

	rest, ours := strings.CutPrefix(imported, module+"/")
	if !ours {
		return ""
	}
	target := layerOf(rest)
	highest := rank(layer)
	if test {
		highest = max(highest, rank(layers[highest].testsUpTo))
	}

	switch {
	case target == "integration" && layer != "integration":
		return "the root module must not depend on the integration module"
	case rank(target) > highest:
		return layer + " is a lower layer than " + target
	case layer == "order" && target == "mesh" && !test:
		return "the ordering protocol must work on any port, without the mesh"
	case target == "barrier" && layer != target && rank(layer) < rank("integration"):
		return "ordered delivery needs only barrier/frontier, without the mesh"
	case target == "ordered" && layer != target && rank(layer) < rank("integration"):
		return "raft needs only internal/order/endpoint, without the sockets and files of a group"
	}
	return ""
}

// within reports whether path equals root or is below it.
func within(path, root string) bool {
	return path == root || strings.HasPrefix(path, root+"/")
}
