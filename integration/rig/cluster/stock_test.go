package cluster

import (
	"encoding/json"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/raftdv/dv/internal/dev/toolchain"
)

// versions maps the paths of modules to their versions.
type versions map[string]string

// requirements returns the versions that a go.mod file requires.
func requirements(t *testing.T, file string) versions {
	t.Helper()
	out, err := toolchain.Go(t.Context(), "", "mod", "edit", "-json", file)
	if err != nil {
		t.Fatal(err)
	}
	var mod struct {
		Require []struct{ Path, Version string }
	}
	if err := json.Unmarshal(out, &mod); err != nil {
		t.Fatal(err)
	}
	required := versions{}
	for _, r := range mod.Require {
		required[r.Path] = r.Version
	}
	return required
}

// differing returns the modules whose path starts with prefix, and for which got has another version than want.
func differing(got, want versions, prefix string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(got)), func(path string) bool {
		return !strings.HasPrefix(path, prefix) || want[path] == "" || want[path] == got[path]
	})
}

func TestStockEtcdHasTheLibrariesOfItsReleaseAndOursShareItsRaftAndBbolt(t *testing.T) {
	root, err := toolchain.RepositoryRoot(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	out, err := toolchain.Go(t.Context(), root, "list", "-m", "-f", "{{.Version}} {{.GoMod}}", Etcd.Package)
	if err != nil {
		t.Fatal(err)
	}
	version, file, _ := strings.Cut(strings.TrimSpace(string(out)), " ")
	released := requirements(t, file)
	released[Etcd.Package] = version

	for module, prefix := range map[string]string{stockModule: "", ".": "go.etcd.io/", "integration": "go.etcd.io/"} {
		file := filepath.Join(module, "go.mod")
		got := requirements(t, filepath.Join(root, file))
		for _, path := range differing(got, released, prefix) {
			t.Errorf("%s requires %s %s, but etcd %s has %s", file, path, got[path], version, released[path])
		}
	}

	planted := maps.Clone(released)
	planted["google.golang.org/grpc"] = "v9.0.0"
	if got := differing(planted, released, ""); !slices.Equal(got, []string{"google.golang.org/grpc"}) {
		t.Errorf("with another version of gRPC, the modules that differ are %q", got)
	}
}
