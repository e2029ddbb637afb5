package etcdserver

import (
	"time"

	"go.uber.org/zap"

	"go.etcd.io/etcd/server/v3/auth"

	"github.com/raftdv/dv/raftdv/etcdhook"
)

// dvNewTokenProvider replaces auth.NewTokenProvider.
func (s *EtcdServer) dvNewTokenProvider(
	lg *zap.Logger, options string, applied func(uint64) <-chan struct{}, ttl time.Duration,
) (auth.TokenProvider, error) {
	return auth.NewTokenProvider(lg, options, etcdhook.AwaitLogins(applied, s.Cfg.ElectionTimeout()), ttl)
}
