package jepsen

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

// The credentials of all clients in a test that measures availability. The password protects
// nothing, because the cluster is reachable only through sockets in a private directory.
const authUser, authPassword = "root", "jepsen"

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
	client, err := l.Client()
	if err != nil {
		return err
	}
	defer client.Close()
	return retry(ctx, recoverTimeout, func(ctx context.Context) error {
		// A step fails if an earlier attempt has already completed it. The login succeeds only
		// after all steps are complete.
		_, addErr := client.UserAdd(ctx, authUser, authPassword)
		_, grantErr := client.UserGrantRole(ctx, authUser, "root")
		var enableErr error
		if grantErr == nil {
			_, enableErr = client.AuthEnable(ctx)
		}
		login, err := client.Authenticate(ctx, authUser, authPassword)
		if err != nil {
			return fmt.Errorf("enable authentication: %w", errors.Join(addErr, grantErr, enableErr, err))
		}

		l.SetAuthToken(login.Token)
		for _, h := range l.Hosts {
			if err := h.Reconnect(ctx); err != nil {
				return err
			}
		}
		return nil
	})
}
