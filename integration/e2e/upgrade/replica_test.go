//go:build long

package upgrade

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"github.com/raftdv/dv/integration/rig/cluster"
	"github.com/raftdv/dv/internal/dev/poll"
	"github.com/raftdv/dv/internal/dev/toolchain"
)

const (
	// format1Commit is a commit whose package replica writes format 1, and has neither durable machines nor confined
	// commands.
	format1Commit = "9c0daf82"

	// maxAttempts limits how often a member is left behind, because an election can change who sends it a snapshot.
	maxAttempts = 5
)

// These are the kinds of members, as testdata/replica calls them.
const (
	format1 = "format 1"
	current = "current"
	durable = "durable"
)

// buildReplicas compiles testdata/replica for each kind of member.
func buildReplicas(t *testing.T) map[string]string {
	old := extract(t, format1Commit)
	source := filepath.Join(old, "replica-member")
	must(t, os.RemoveAll(source))
	must(t, os.CopyFS(source, os.DirFS("testdata/replica")))

	released := filepath.Join(old, "bin", "replica-member")
	_, err := toolchain.Go(t.Context(), source, "build", "-buildvcs=false", "-ldflags=-w", "-tags=format1", "-o", released)
	must(t, err)

	built, err := cluster.Build(t.Context(), cluster.Program{
		Name:    "replica-member",
		Package: "github.com/raftdv/dv/integration/e2e/upgrade/testdata/replica",
	})
	must(t, err)
	return map[string]string{format1: released, current: built, durable: built}
}

// replicas is a cluster of testdata/replica under load.
type replicas struct {
	*exampleStore
	load     *load
	binaries map[string]string
	kinds    [size]string
	marks    int
	confined []string // the acknowledged keys of confined commands
}

func startReplicas(t *testing.T) *replicas {
	r := &replicas{binaries: buildReplicas(t), kinds: [size]string{format1, format1, format1}}
	flags := func(member int, peers, clients []string) []string {
		return []string{"--peers=" + urls(peers), "--listen=" + clients[member], fmt.Sprint("--durable=", r.kinds[member] == durable)}
	}

	r.exampleStore = startExample(t, example{flags: flags}, r.binaries[format1])
	r.clients = append(r.clients, freeAddress(t)) // This is for a member that is added.
	r.load = startLoad(t, r)
	r.load.awaitWrites(everyone...)
	return r
}

// must repeats a write or an action at a member until it succeeds.
func (r *replicas) must(member int, path, body string) {
	r.t.Helper()
	poll.NoError(r.t, fmt.Sprintf("member %d accepts %s", member, path), func() error {
		ctx, cancel := context.WithTimeout(r.t.Context(), requestTimeout)
		defer cancel()
		return r.put(ctx, member, path, body)
	})
}

func (r *replicas) read(member int, path string) (value string) {
	r.t.Helper()
	poll.NoError(r.t, fmt.Sprintf("member %d answers %s", member, path), func() (err error) {
		value, err = r.get(r.t.Context(), member, path)
		return err
	})
	return value
}

// compare checks that the members have applied the same commands.
func (r *replicas) compare(members ...int) {
	r.t.Helper()

	// An attempt with an unknown outcome could overwrite its key later, so each has its own.
	var key string
	poll.NoError(r.t, "the digest is stored", func() error {
		r.marks++
		key = fmt.Sprint("mark-", r.marks)
		return r.put(r.t.Context(), members[0], key, "")
	})

	want := r.read(members[0], key)
	for _, member := range members {
		if got := r.read(member, key); got != want || got == "" {
			r.t.Fatalf("member %d has the digest %q, and member %d has %q", member, got, members[0], want)
		}
	}
}

// confine lets an upgraded member lead, and commit confined commands.
func (r *replicas) confine(member int) {
	for range 20 {
		key := fmt.Sprint("confined-", len(r.confined))
		r.must(member, "?confined="+key, valueOf(key))
		r.confined = append(r.confined, key)
	}
	r.compare(everyone...)
}

// lead makes a member the leader. The first member must have been upgraded.
func (r *replicas) lead(member int) { r.must(0, fmt.Sprint("?leader=", member+1), "") }

// restart kills a member, and starts it as the given kind once it needs a snapshot.
func (r *replicas) restart(member int, kind string) {
	r.t.Helper()
	r.t.Logf("member %d of the kind %q is killed, and returns as %q", member, r.kinds[member], kind)
	if !r.processes[member].Running() {
		r.t.Fatalf("member %d has stopped by itself", member)
	}

	r.stop(member, syscall.SIGKILL)
	r.load.awaitWrites(slices.Delete(slices.Clone(everyone), member, member+1)...)
	r.kinds[member] = kind
	r.start(member, r.binaries[kind])
	r.load.awaitWrites(everyone...)
	r.compare(everyone...)
}

// send restarts the member to, until it has restored a snapshot of the member from. The two must differ in their kinds.
func (r *replicas) send(from, to int) {
	r.t.Helper()
	for range maxAttempts {
		r.lead(from)
		r.restart(to, r.kinds[to])
		if r.read(to, "?saved-by") == r.kinds[from] {
			r.t.Logf("a member of the kind %q has restored a snapshot of %q", r.kinds[to], r.kinds[from])
			return
		}
	}
	r.t.Fatalf("member %d has received no snapshot from member %d", to, from)
}

// addAndRemove adds a further member of the given kind and promotes it, at the first member, and removes it at the last.
func (r *replicas) addAndRemove(kind string) {
	const added = size
	id := fmt.Sprint(added + 1)
	peers := append(slices.Clone(r.peers), freeAddress(r.t))
	r.must(0, "?add="+id, "http://"+peers[added])

	args := []string{"--id=" + id, "--dir=" + filepath.Join(r.dir, "added"), "--peers=" + urls(peers), "--listen=" + r.clients[added]}
	p, err := cluster.StartProcess(r.binaries[kind], args, nil, r.logPath(added), nil)
	must(r.t, err)
	defer p.End(syscall.SIGKILL, 0)

	r.must(added, "?promote", "")
	r.load.awaitWrites(everyone...)
	r.compare(append(slices.Clone(everyone), added)...)

	r.must(size-1, "?remove="+id, "")
	r.load.awaitWrites(everyone...)
}

func TestReplicasOfFormat1UpgradeOneAtATime(t *testing.T) {
	r := startReplicas(t)

	r.restart(0, current)
	r.confine(0)
	r.send(0, 1)
	r.send(2, 0)

	r.restart(1, durable)
	r.confine(1)
	r.send(1, 2)
	r.send(2, 1)

	r.lead(1)
	r.addAndRemove(format1)
	r.restart(2, current)
	r.restart(0, durable)

	t.Log("all members are killed, so that only their disks have the writes")
	for _, member := range everyone {
		r.stop(member, syscall.SIGKILL)
	}
	for _, member := range everyone {
		r.start(member, r.binaries[r.kinds[member]])
	}
	r.load.awaitWrites(everyone...)
	r.compare(everyone...)

	keys := append(r.load.finish(), r.confined...)
	for _, member := range everyone {
		if lost := lostKeys(t, r, member, keys); len(lost) > 0 {
			t.Errorf("member %d has lost %d of %d acknowledged writes, such as %s", member, len(lost), len(keys), lost[0])
		}
	}
	t.Logf("read %d acknowledged writes from each member", len(keys))

	// This is the negative control.
	if lost := lostKeys(t, r, 0, []string{keys[0], "unwritten"}); !slices.Equal(lost, []string{"unwritten"}) {
		t.Errorf("the check reports %q as lost, want the key that was never written", lost)
	}
}
