package leases

import (
	"context"
	"errors"
	"sync"
	"testing"

	"go.etcd.io/etcd/server/v3/auth"
	"go.etcd.io/etcd/server/v3/lease"
)

// A userServer knows the users "root" and "owner", of whom only the latter may write the keys of leases.
type userServer struct {
	*fakeLeader
	user string
}

func (s *userServer) AuthInfoFromCtx(context.Context) (*auth.AuthInfo, error) {
	if s.user == "" {
		return nil, auth.ErrInvalidAuthToken
	}
	return &auth.AuthInfo{Username: s.user}, nil
}

// A countingAuthStore counts its reads of the database.
type countingAuthStore struct {
	ownerAuthStore
	revision uint64
	reads    int
	denies   bool // whether the owner has lost the permission, as if by another key
}

func (s *countingAuthStore) Revision() uint64 { return s.revision }

func (s *countingAuthStore) IsAdminPermitted(user *auth.AuthInfo) error {
	s.reads++
	if user.Username != "root" {
		return auth.ErrPermissionDenied
	}
	return nil
}

func (s *countingAuthStore) IsPutPermitted(user *auth.AuthInfo, key []byte) error {
	if s.denies {
		return auth.ErrPermissionDenied
	}
	return s.ownerAuthStore.IsPutPermitted(user, key)
}

// An oddLessor has the leases with odd IDs.
type oddLessor struct{ recordingLessor }

func (l *oddLessor) Lookup(id lease.LeaseID) *lease.Lease {
	if id%2 == 0 {
		return nil
	}
	return l.recordingLessor.Lookup(id)
}

func TestOnlyKnownPermissionsAreUsedDuringADefragmentation(t *testing.T) {
	users := new(countingAuthStore)
	server := &userServer{fakeLeader: &fakeLeader{users: users}}
	l := wrap(new(Lessor), &oddLessor{}, server)
	var free, locked sync.RWMutex
	locked.Lock()

	expect := func(database DatabaseLock, user string, id lease.LeaseID, want error, reads bool) {
		t.Helper()
		server.user = user
		before := users.reads
		if err := l.PermitRenewal(t.Context(), id, database); !errors.Is(err, want) || (users.reads > before) != reads {
			t.Errorf("got %v after %d reads, want %v and reads = %v", err, users.reads-before, want, reads)
		}
	}

	expect(&free, "root", 1, nil, true)
	expect(&free, "owner", 1, nil, true)
	expect(&free, "stranger", 1, auth.ErrPermissionDenied, true)
	expect(&free, "stranger", lease.NoLease, nil, true)

	expect(&locked, "root", 3, nil, false)
	expect(&locked, "owner", 1, nil, false)
	expect(&locked, "stranger", 2, nil, false)
	expect(&locked, "stranger", 1, auth.ErrPermissionDenied, true)
	expect(&locked, "owner", 3, nil, true)
	expect(&locked, "", 2, auth.ErrInvalidAuthToken, false)

	users.denies = true
	expect(&free, "owner", 1, auth.ErrPermissionDenied, true)
	expect(&locked, "owner", 1, auth.ErrPermissionDenied, true)

	users.revision++
	expect(&locked, "owner", 3, auth.ErrPermissionDenied, true)
	if !free.TryLock() {
		t.Error("the database is still held")
	}
}

func TestRememberedPermissionsAreBounded(t *testing.T) {
	var p permissions
	const total = 2*maxPermissions + 1
	for id := range lease.LeaseID(total) {
		p.set(permission{lease: id}, true)
	}
	if p.has(permission{lease: 0}) || !p.has(permission{lease: total - maxPermissions}) {
		t.Error("the oldest permission is remembered, or a recent one is forgotten")
	}
}
