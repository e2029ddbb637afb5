package jepsen

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"

	"github.com/raftdv/dv/integration/rig/site"
)

// The credentials of all clients in a test that measures availability. The password protects
// nothing, because the cluster is reachable only through sockets in a private directory.
const authUser, authPassword = site.RootUser, "jepsen"

// minBcryptCost is the lowest cost that bcrypt accepts. It keeps the frequent logins from taking
// CPU time away from the members.
const minBcryptCost = 4

// authFlags returns the flags that make members issue JSON Web Tokens. Unlike etcd's simple tokens,
// these tokens survive a restart. The safety workloads can therefore use one token for the whole
// test and never wait for a login. Such a wait would hide the stale responses of a member that has
// just started or is partitioned.
func authFlags(tmp string) ([]string, error) {
	key := filepath.Join(tmp, "jwt.key")
	return []string{
		fmt.Sprintf("--auth-token=jwt,sign-method=HS256,priv-key=%s,ttl=%v", key, 2*maxTimeLimit),
		fmt.Sprintf("--bcrypt-cost=%d", minBcryptCost),
	}, os.WriteFile(key, []byte(rand.Text()), 0o600)
}

// enableAuth enables authentication, and gives a token to the hosts' clients and to all later ones.
func (l *lab) enableAuth(ctx context.Context) error {
	return retry(ctx, recoverTimeout, func(ctx context.Context) error { return l.EnableAuth(ctx, authPassword) })
}
