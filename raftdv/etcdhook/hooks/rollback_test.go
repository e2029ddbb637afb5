package hooks

import (
	"sync"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest/observer"

	"go.etcd.io/etcd/server/v3/config"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"

	"github.com/raftdv/dv/internal/etcd/datacheck"
	"github.com/raftdv/dv/raftdv/etcdhook"
)

// The transport reports from goroutines that run before etcd has finished writing its configuration.
func TestReportsDoNotReadTheServersConfiguration(t *testing.T) {
	for name, report := range map[string]func(*Member){
		"duplicate": func(m *Member) { m.reportDuplicate("http://127.0.0.1:1") },
		"exit":      func(m *Member) { m.exitDiverged(datacheck.Outvoted) },
	} {
		core, logs := observer.New(zap.WarnLevel)
		logger := zap.New(core, zap.WithFatalHook(zapcore.WriteThenGoexit))
		server := &fakeServer{cfg: config.ServerConfig{Logger: logger}}
		server.member.init(server, resolve(t, etcdhook.Settings{}), &rafthttp.Transport{ID: 1, Logger: logger})

		server.cfg.Logger = zap.NewNop().WithOptions(zap.WithFatalHook(zapcore.WriteThenGoexit))
		var reporting sync.WaitGroup
		reporting.Go(func() { report(&server.member) })
		reporting.Wait()

		if logs.Len() != 1 {
			t.Errorf("%s: the logger from before the start got %d messages, want 1", name, logs.Len())
		}
	}
}
