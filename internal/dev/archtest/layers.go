package archtest

import (
	"go/parser"
	"go/token"
	"path/filepath"
	"strconv"
	"strings"
)

const module = "github.com/raftdv/dv"

// rank orders the layers. A package may import packages of its own rank and of lower ranks.
var rank = map[string]int{
	"internal": 0, "fabric": 1, "barrier": 2, "ordered": 3, "engine": 4, "raftdv": 5, "tools": 6, "integration": 7, "cmd": 8, "docs": 8,
}

// internalLayers assigns the directories below internal to layers. The first match counts. The
// remaining directories hold helpers, which form the lowest layer, "internal".
var internalLayers = []struct{ dir, layer string }{
	{dir: "internal/core", layer: "engine"},
	{dir: "internal/transport", layer: "raftdv"},
	{dir: "internal/etcd/patch", layer: "internal"},
	{dir: "internal/etcd", layer: "raftdv"},
	{dir: "internal/ops", layer: "tools"},
}

// layerOf returns the layer of a file or package, given its path from the repository's root.
func layerOf(path string) string {
	for _, l := range internalLayers {
		if within(path, l.dir) {
			return l.layer
		}
	}

	top, _, _ := strings.Cut(path, "/")
	return top
}

// raftless lists the layers that must not depend on raft.
var raftless = map[string]bool{"internal": true, "fabric": true, "barrier": true, "ordered": true}

// raftTypes lists the import paths that those layers must not use.
var raftTypes = []string{"go.etcd.io/raft", etcdServer}

// Layers checks that imports point down the order cmd, integration, tools, raftdv, engine, ordered,
// barrier, fabric, and that the root module does not import the integration module.
func Layers(t Tree) (faults []string, err error) {
	for _, f := range t.GoFiles() {
		file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(t.Root, filepath.FromSlash(f)), nil, parser.ImportsOnly)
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
	if !test && raftless[layer] {
		for _, p := range raftTypes {
			if within(imported, p) {
				return layer + " must not depend on raft"
			}
		}
	}
	if network := raftless[layer] && layer != "internal"; network && !test && within(imported, "go.etcd.io") {
		return layer + " must not depend on etcd"
	}
	if imported == "go.uber.org/zap/zaptest" && !within(file, "internal/dev/testlog") {
		return "use internal/dev/testlog, which stops logging when the test ends"
	}
	rest, ours := strings.CutPrefix(imported, module+"/")
	if !ours {
		return ""
	}
	target := layerOf(rest)
	switch {
	case target == "integration" && layer != "integration":
		return "the root module must not depend on the integration module"
	case target == "internal":
		return ""
	case layer == "internal" && !test:
		return "helper packages in internal must not import other layers"
	case rank[target] > rank[layer]:
		return layer + " is a lower layer than " + target
	case within(rest, "raftdv/etcdhook") && layer == "raftdv" && !within(file, "raftdv/etcdhook"):
		return "the transport must not import etcdhook"
	}
	return ""
}

// within reports whether path equals root or is below it.
func within(path, root string) bool {
	return path == root || strings.HasPrefix(path, root+"/")
}
