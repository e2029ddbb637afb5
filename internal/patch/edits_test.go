package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func read(t *testing.T, elem ...string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(elem...))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// TestPatchTreeRefuses: a server that does not look exactly as known, with what was found and
// what to do. That of go.mod is patched by TestGenerate.
func TestPatchTreeRefuses(t *testing.T) {
	mod, err := download(t.Context(), root(t))
	if err != nil {
		t.Fatal(err)
	}
	const server = "etcdserver/server.go"
	for name, tc := range map[string]struct{ file, old, now, want string }{
		"as it is":               {server, "", "", ""},
		"no literal":             {server, "tr := &rafthttp.Transport{", "tr := newTransport(transportConfig{", "server.go: 0 places are like"},
		"a value":                {server, "tr := &rafthttp.Transport{", "tr := rafthttp.Transport{", "server.go: 0 places are like"},
		"one assertion":          {server, "s.r.transport.(*rafthttp.Transport)", "s.r.transport.(*other)", "server.go: 1 places are like"},
		"another transport":      {"embed/etcd.go", "type Etcd struct {", "var second = &rafthttp.Transport{}\n\ntype Etcd struct {", "used in 2 places, want 1: embed/etcd.go: var second = &rafthttp.Transport"},
		"another name":           {"etcdserver/raft.go", `"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"`, `rh "go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"`, `etcdserver/raft.go: h "`},
		"proposed elsewhere":     {"etcdserver/v3_server.go", "err = s.r.Propose(", "err = s.propose(", "v3_server.go: 0 places"},
		"kept elsewhere":         {"etcdserver/raft.go", "r.raftStorage.Append(rd.Entries)", "r.raftStorage.Keep(rd.Entries)", "etcdserver/raft.go: 0 places"},
		"read elsewhere":         {"etcdserver/read/read.go", "LinearizableReadNotify(ctx", "Linearizable(ctx", "read.go: 0 places"},
		"leases wait for more":   {server, "NewHandler(s.lessor, s.ApplyWaitCommit)", "NewHandler(s.lessor, s.applied)", "server.go: 0 places"},
		"another lessor":         {server, "srv.lessor = lease.NewLessor(", "srv.lessor = lease.New(", "server.go: 0 places"},
		"time to live elsewhere": {"etcdserver/v3_server.go", "s.leaseTimeToLive(ctx, r)", "s.timeToLive(ctx, r)", "v3_server.go: 0 places"},
		"snapshots elsewhere":    {"etcdserver/api/v3rpc/maintenance.go", "(ms *maintenanceServer) Snapshot(", "(ms *maintenanceServer) Save(", "maintenance.go: 0 places"},
		"renewed elsewhere":      {"lease/lessor.go", "\n\tl.refresh(0)\n", "\n\tl.renew()\n", "lessor.go: 0 places"},
		"no health":              {"etcdserver/api/etcdhttp/health.go", "func HandleHealth(", "func Health(", "health.go: 0 places"},
		"another server of gRPC": {"etcdserver/api/v3rpc/grpc.go", "\treturn grpcServer\n", "\treturn other\n", "grpc.go: 0 places"},
		"metrics twice":          {"embed/etcd.go", "return http.Serve(ml, metricsMux)", "return errors.Join(http.Serve(ml, nil), http.Serve(ml, metricsMux))", "embed/etcd.go: 2 places"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			if err := os.CopyFS(dir, os.DirFS(mod.Dir)); err != nil {
				t.Fatal(err)
			}
			text := read(t, dir, tc.file)
			changed := strings.Replace(text, tc.old, tc.now, 1)
			if changed == text && tc.want != "" {
				t.Fatal("nothing was changed")
			}
			if err := os.WriteFile(filepath.Join(dir, tc.file), []byte(changed), 0o644); err != nil {
				t.Fatal(err)
			}
			err := patchTree(dir, "v3.7.9")
			if tc.want == "" {
				if err != nil || !strings.Contains(read(t, dir, hookFile), `MarkHooked("v3.7.9")`) {
					t.Error(err)
				}
				return
			}
			if err == nil || !strings.Contains(err.Error(), tc.want) || !strings.Contains(err.Error(), "@v3.7.9 does not look like") || !strings.Contains(err.Error(), "go get "+serverModule) {
				t.Errorf("got %v, want %q", err, tc.want)
			}
		})
	}
}
