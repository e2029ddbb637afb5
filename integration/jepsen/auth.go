package jepsen

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

// The account of all clients in a test that measures availability. The cluster is reachable only through sockets in a
// private directory.
const authUser, authPassword = "root", "jepsen"

// minBcryptCost keeps the frequent logins from taking the CPU away from the members.
const minBcryptCost = 4

// authFlags returns the flags with which members issue JSON Web Tokens. Unlike etcd's simple tokens, these survive a
// restart. The safety workloads can therefore use one token for the whole test, and never wait for a login, which
// would hide the stale answers of a member that has just started or is cut off.
func authFlags(tmp string) ([]string, error) {
	key := filepath.Join(tmp, "jwt.key")
	return []string{
		fmt.Sprintf("--auth-token=jwt,sign-method=HS256,priv-key=%s,ttl=%v", key, 2*maxTimeLimit),
		fmt.Sprintf("--bcrypt-cost=%d", minBcryptCost),
	}, os.WriteFile(key, []byte(rand.Text()), 0o600)
}

// enableAuth turns authentication on, and gives a token to all clients that the cluster makes from now on.
func (l *lab) enableAuth(ctx context.Context) error {
	client, err := l.cluster.Client()
	if err != nil {
		return err
	}
	defer client.Close()
	return retry(ctx, recoverTimeout, func(ctx context.Context) error {
		// A step fails if an earlier attempt has already taken it. The login succeeds only if all have been taken.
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
		l.cluster.SetAuthToken(login.Token)
		return nil
	})
}
