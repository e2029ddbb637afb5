package patch

import (
	"go/ast"
	"go/types"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// With batched revocations, read transactions see a revoked lease until the next commit. That is
// safe for the uses in reviewedLeaseUses, for the reasons given. If this list no longer matches,
// check that the new code reads leases only through BatchTx, or directly after a commit.
var reviewedLeaseUses = []string{
	// These functions read through BatchTx, whose LockOutsideApply commits batched deletes.
	"etcdserver EtcdServer.applyAll: AllBuckets in backend.VerifyBackendConsistency",
	"etcdserver EtcdServer.monitorKVHash: AllBuckets in backend.VerifyBackendConsistency",
	"lease lessor.initAndRecover: MustUnsafeGetAllLeases after BatchTx",
	// This function hashes all buckets, after a commit. Snapshot and Defrag commit by themselves.
	"storage/mvcc store.hash: Hash after ForceCommit",
	// These declarations define the bucket and access it through the caller's transaction.
	"storage/schema : Lease",
	"storage/schema : Lease",
	"storage/schema : AllBuckets",
	"storage/schema : leaseBucketName",
	"storage/schema : leaseBucketName",
	"storage/schema MustUnsafeGetAllLeases: Lease in tx.UnsafeForEach",
	"storage/schema MustUnsafeGetLease: Lease in tx.UnsafeRange",
	"storage/schema MustUnsafePutLease: Lease in tx.UnsafePut",
	"storage/schema UnsafeCreateLeaseBucket: Lease in tx.UnsafeCreateBucket",
	"storage/schema UnsafeDeleteLease: Lease in tx.UnsafeDelete",
}

// leaseUses lists the places in the Go files below dir that can lead to a read of the lease bucket.
func leaseUses(t *testing.T, dir string) (uses []string) {
	t.Helper()
	files, err := parseTree(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range files {
		for _, d := range f.syntax.Decls {
			for _, use := range leaseUsesIn(f, d) {
				uses = append(uses, path.Dir(f.name)+" "+declared(d)+": "+use)
			}
		}
	}
	return slices.Sorted(slices.Values(uses))
}

func leaseUsesIn(f *sourceFile, d ast.Decl) (uses []string) {
	qualifier := "schema."
	for _, spec := range f.syntax.Imports {
		if spec.Name != nil && strings.HasSuffix(spec.Path.Value, `/storage/schema"`) {
			qualifier = strings.TrimPrefix(spec.Name.Name+".", "..")
		}
	}
	if path.Dir(f.name) == "storage/schema" {
		qualifier = ""
	}
	var source string // the calls so far that begin or commit a transaction
	ast.PreorderStack(d, nil, func(n ast.Node, stack []ast.Node) bool {
		switch n := n.(type) {
		case *ast.CallExpr:
			if s, ok := n.Fun.(*ast.SelectorExpr); ok {
				if name := s.Sel.Name; name == "ForceCommit" || name == "BatchTx" || strings.HasSuffix(name, "ReadTx") {
					source += " after " + name
				} else if name == "Hash" && len(n.Args) == 1 {
					uses = append(uses, name+source)
				}
			}
		case *ast.SelectorExpr, *ast.Ident:
			name, ok := strings.CutPrefix(types.ExprString(n.(ast.Expr)), qualifier)
			if parent, isSelector := stack[len(stack)-1].(*ast.SelectorExpr); !ok || isSelector && parent.Sel == n || name == declared(d) {
				break
			}
			switch name {
			case "MustUnsafeGetAllLeases", "MustUnsafeGetLease":
				uses = append(uses, name+source)
			case "Lease", "AllBuckets", "leaseBucketName":
				if c, ok := stack[len(stack)-1].(*ast.CallExpr); ok {
					name += " in " + types.ExprString(c.Fun)
				}
				uses = append(uses, name)
			}
		}
		return true
	})
	return uses
}

func TestLeaseBucketIsReadOnlyThroughTheWriteTransaction(t *testing.T) {
	mod := etcdModules(t)[serverModule]
	if got := leaseUses(t, mod.Dir); !slices.Equal(got, slices.Sorted(slices.Values(reviewedLeaseUses))) {
		t.Errorf("etcd's uses of the lease bucket differ from reviewedLeaseUses; review them:\n%s", strings.Join(got, "\n"))
	}
	for dir, want := range map[string][]string{
		filepath.Join(root(t), "internal/etcd"): {
			"patch/_overlay/storage dvNewBackend: Lease in backend.DVNewBatching",
		},
		filepath.Join(root(t), "raftdv"): nil,
	} {
		if got := leaseUses(t, dir); !slices.Equal(got, want) {
			t.Errorf("%s uses the lease bucket in %q, want %q", dir, got, want)
		}
	}
}

func TestNewReaderOfTheLeaseBucketIsDetected(t *testing.T) {
	for body, want := range map[string]string{
		"sc.MustUnsafeGetLease(b.ReadTx(), 1)":                      "MustUnsafeGetLease",
		"tx := b.ConcurrentReadTx(); sc.MustUnsafeGetAllLeases(tx)": "MustUnsafeGetAllLeases after ConcurrentReadTx",
		"tx.UnsafeForEach(sc.Lease, nil)":                           "Lease in tx.UnsafeForEach",
		"for range sc.AllBuckets {}":                                "AllBuckets",
		"b.Hash(nil)":                                               "Hash",
	} {
		dir := t.TempDir()
		text := "package p\nimport sc \"" + serverModule + "/storage/schema\"\nfunc f() { " + body + " }"
		if err := os.WriteFile(filepath.Join(dir, "p.go"), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
		if got := leaseUses(t, dir); !slices.Equal(got, []string{". f: " + want}) {
			t.Errorf("%s: got %q, want %q", body, got, want)
		}
	}
}
