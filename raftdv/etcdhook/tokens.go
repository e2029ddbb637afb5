package etcdhook

import (
	"time"

	"github.com/raftdv/dv/internal/base/chans"
)

// AwaitLogins returns the function with which the server waits before it looks up a simple token. applied is
// etcd's own, which returns a channel that is closed when the entry at an index has been applied.
//
// A simple token names the entry before its login (etcd issue 18437), so a member that has not applied the
// login yet would refuse a valid token. The result therefore first blocks until the next entry is applied.
// It gives up after limit, so that a member that is cut off still refuses the token as in stock etcd.
func AwaitLogins(applied func(index uint64) <-chan struct{}, limit time.Duration) func(uint64) <-chan struct{} {
	return func(index uint64) <-chan struct{} {
		login := applied(index + 1)
		if chans.IsClosed(login) {
			return login
		}

		select {
		case <-login:
		case <-time.After(limit):
		}
		return applied(index)
	}
}
