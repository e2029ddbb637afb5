package transport

import (
	"bytes"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest/observer"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/etcd/peertest"
)

// The transport logs with slog into etcd's zap logger. Unlike zap.Error, slog.Any keeps a nil error.
func TestLogHasNoDuplicateOrNullFields(t *testing.T) {
	peertest.Virtual(t, func(t *testing.T) {
		core, log := observer.New(zap.DebugLevel)
		w := startProxied(t, 3, func(_ int, o *nodeOptions) { o.core = core })
		a, b, c := w.nodes[0], w.nodes[1], w.nodes[2]

		wantEnd(t, sendSnap(a, 2, 1, bytes.NewReader(randomDB(100)), 100), true)
		w.cut(a, b, true)
		w.onRoute(t, a, b, mesh.FabricRelay)
		w.cut(a, b, false)
		w.onRoute(t, a, b, mesh.FabricStream)
		a.tr.RemovePeer(b.id)
		c.stop()
		time.Sleep(10 * time.Second)

		if log.FilterMessage("lost control stream with peer").FilterFieldKey("local-member-id").Len() == 0 {
			t.Error("the log of the mesh does not reach etcd's logger")
		}
		for _, line := range log.All() {
			seen := map[string]bool{}
			for _, f := range line.Context {
				if f.Type == zapcore.SkipType {
					continue
				}
				null := f.Type == zapcore.ReflectType && f.Interface == nil
				if null || seen[f.Key] {
					t.Errorf("%q: the field %q is null or repeated", line.Message, f.Key)
				}
				seen[f.Key] = true
			}
		}
	})
}
