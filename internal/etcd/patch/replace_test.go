//go:build e2e

package patch

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func write(t *testing.T, file, text string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}

// moduleWith returns the root of a module that has this repository's requirements, and one more directive.
func moduleWith(t *testing.T, directive string) string {
	t.Helper()
	dir := t.TempDir()
	write(t, filepath.Join(dir, "go.mod"), read(t, root(t), "go.mod")+directive+"\n")
	write(t, filepath.Join(dir, "go.sum"), read(t, root(t), "go.sum"))
	return dir
}

func TestHotfixOfPinnedDeclarationNeedsReviewOrOverride(t *testing.T) {
	const file = "etcdserver/v3_server.go"
	const check = "func (s *EtcdServer) checkLeaseRenew(ctx context.Context, leaseID lease.LeaseID) error {\n"
	_, fork := copyServer(t)
	write(t, filepath.Join(fork, file), strings.Replace(read(t, fork, file), check, check+"\thotfix()\n", 1))

	// The directive names a version, so it would take precedence if the generated module file kept it.
	version := etcdModules(t)[serverModule].Version
	o := Options{Root: moduleWith(t, "replace "+serverModule+" "+version+" => "+fork), IgnorePins: true}
	r := generate(t, o)
	if r.Version != version+"+local" || !strings.Contains(read(t, r.ServerDir, file), "hotfix()") {
		t.Errorf("got version %s, want %s+local with the fix", r.Version, version)
	}
	if text := read(t, r.ModFile); strings.Contains(text, fork) {
		t.Errorf("the module file still uses the unpatched directory:\n%s", text)
	}
	for _, want := range []string{"checkLeaseRenew has changed", "internal/etcd/leases/permission.go"} {
		if !strings.Contains(r.Ignored, want) {
			t.Errorf("the warning lacks %q:\n%s", want, r.Ignored)
		}
	}

	// The copy exists now, which must not stand in for a review.
	o.IgnorePins = false
	if _, err := Generate(t.Context(), o); err == nil || !strings.Contains(err.Error(), r.Ignored+"\n"+pinsRemedy) {
		t.Errorf("Generate() = %v, want the same report and the remedy", err)
	}

	if err := AcceptPins(t.Context(), o.Root); err == nil || !strings.Contains(err.Error(), "-ignore-pins") {
		t.Errorf("AcceptPins() outside raftdv = %v, want an error with the remedy", err)
	}
	write(t, filepath.Join(o.Root, reviewFile), reviewText)
	if err := AcceptPins(t.Context(), o.Root); err != nil {
		t.Fatal(err)
	}
	fixed := mustReadSource(t, treesOf(map[string]module{serverModule: {Dir: fork}}))
	if got := parseReview(read(t, o.Root, reviewFile)).differences(fixed); len(got) > 0 {
		t.Errorf("after AcceptPins, these still differ: %v", got)
	}
}

func TestReleaseIsFoundInTheModuleCacheWithoutNetwork(t *testing.T) {
	server := etcdModules(t)[serverModule]
	t.Setenv("GOPROXY", "off")
	if dir, err := findRelease(t.Context(), serverModule, server.Version); err != nil || dir != server.Dir {
		t.Errorf("findRelease(%s) = %q, %v, want %q", server.Version, dir, err, server.Dir)
	}
	if _, err := findRelease(t.Context(), serverModule, "v3.0.999"); err == nil || !strings.Contains(err.Error(), "GOPROXY=off") {
		t.Errorf("findRelease() of another version = %v, want the error of the go command", err)
	}
}
