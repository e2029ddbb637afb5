//go:build long

package upgrade

import (
	"context"
	"errors"
	"slices"
	"syscall"
	"testing"

	"github.com/raftdv/dv/integration/rig/cluster"
)

// size is the number of members, which are numbered from 0.
const size = 3

var (
	everyone = []int{0, 1, 2}
	errNoKey = errors.New("no such key")
)

// A store is a running key-value store. Only put and get are safe for concurrent use.
type store interface {
	start(member int, binary string)
	stop(member int, signal syscall.Signal)
	put(ctx context.Context, member int, key, value string) error
	// get sees at least the writes that preceded the member's last put. It returns errNoKey for a missing key.
	get(ctx context.Context, member int, key string) (string, error)
}

// The logs are kept short, so that a member that returns needs a snapshot from one of the other version.
func TestUpgradeFromReleaseLosesNoWrite(t *testing.T) {
	release := extract(t, releaseCommit)

	t.Run("etcd-dv", func(t *testing.T) {
		b := build(t, release, cluster.EtcdDV)
		upgrade(t, startEtcd(t, cluster.Config{Binary: b.released}), b)
	})

	// These members write all optional files, and cannot fall back to rafthttp.
	t.Run("etcd-dv with all features", func(t *testing.T) {
		b := build(t, release, cluster.EtcdDV)
		args := []string{"--dv-mode=require", "--dv-delivery=ordered", "--dv-audit=strict", "--dv-revision-index=on"}
		s := startEtcd(t, cluster.Config{Binary: b.released, PeerTLS: true, Args: args})
		upgrade(t, s, b)
		s.awaitFullView()
	})

	for name, e := range map[string]example{"Node": kv, "multiraft": shards, "durable group": table} {
		t.Run(name, func(t *testing.T) {
			b := build(t, release, e.program)
			upgrade(t, startExample(t, e, b.released), b)
		})
	}
}

// upgrade replaces the released binary of all members while clients write through each of them.
func upgrade(t *testing.T, s store, b binaries) {
	l := startLoad(t, s)
	l.awaitWrites(everyone...)

	for _, step := range []struct {
		member int
		signal syscall.Signal
		binary string
	}{
		{0, syscall.SIGTERM, b.current},
		{0, syscall.SIGTERM, b.released}, // The operator goes back once.
		{0, syscall.SIGTERM, b.current},
		{1, syscall.SIGKILL, b.current},
		{2, syscall.SIGTERM, b.current},
	} {
		t.Logf("member %d is %v, and returns as %s", step.member, step.signal, step.binary)
		s.stop(step.member, step.signal)
		l.awaitWrites(slices.Delete(slices.Clone(everyone), step.member, step.member+1)...)
		s.start(step.member, step.binary)
		l.awaitWrites(everyone...)
	}

	t.Log("all members are killed, so that only their disks have the writes")
	for _, member := range everyone {
		s.stop(member, syscall.SIGKILL)
	}
	for _, member := range everyone {
		s.start(member, b.current)
	}
	l.awaitWrites(everyone...)

	keys := l.finish()
	for _, member := range everyone {
		if lost := lostKeys(t, s, member, keys); len(lost) > 0 {
			t.Errorf("member %d has lost %d of %d acknowledged writes, such as %s", member, len(lost), len(keys), lost[0])
		}
	}
	t.Logf("read %d acknowledged writes from each member", len(keys))

	// This is the negative control.
	if lost := lostKeys(t, s, 0, []string{keys[0], "unwritten"}); !slices.Equal(lost, []string{"unwritten"}) {
		t.Errorf("the check reports %q as lost, want the key that was never written", lost)
	}
}
