package etcdserver

import (
	"time"

	"go.uber.org/zap"

	"go.etcd.io/etcd/server/v3/auth"
)

// dvNewTokenProvider replaces auth.NewTokenProvider. etcd looks up a simple token once the entry that it names is
// applied. But that is the entry before its login (etcd issue 18437), so a member that is slightly behind would
// refuse a valid token. TestTokenNamesTheEntryBeforeItsLogin fails if etcd changes that.
func dvNewTokenProvider(
	lg *zap.Logger, options string, applied func(index uint64) <-chan struct{}, ttl time.Duration,
) (auth.TokenProvider, error) {
	loginApplied := func(index uint64) <-chan struct{} { return applied(index + 1) }
	return auth.NewTokenProvider(lg, options, loginApplied, ttl)
}
