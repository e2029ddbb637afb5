package site

import (
	"context"
	"errors"
	"fmt"
)

// RootUser is the user that EnableAuth creates.
const RootUser = "root"

// EnableAuth creates RootUser with the given password, enables authentication, and gives a token to the hosts'
// clients and to all later ones. It replaces the hosts' clients. After an error, it may be called again.
func (s *Site) EnableAuth(ctx context.Context, password string) error {
	client, err := s.Client()
	if err != nil {
		return err
	}
	defer client.Close()

	// A step fails if an earlier attempt has already completed it. The login succeeds only
	// after all steps are complete.
	_, addErr := client.UserAdd(ctx, RootUser, password)
	_, grantErr := client.UserGrantRole(ctx, RootUser, "root")
	var enableErr error
	if grantErr == nil {
		_, enableErr = client.AuthEnable(ctx)
	}
	login, err := client.Authenticate(ctx, RootUser, password)
	if err != nil {
		return fmt.Errorf("enable authentication: %w", errors.Join(addErr, grantErr, enableErr, err))
	}

	s.SetAuthToken(login.Token)
	for _, h := range s.Hosts {
		if err := h.Reconnect(ctx); err != nil {
			return err
		}
	}
	return nil
}
