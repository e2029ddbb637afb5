package main

import (
	"errors"
	"fmt"
	"io"
	stdlog "log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/fabric/memnet"
	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/raftdv"
	"github.com/raftdv/dv/raftdv/status"
)

const snapshotEvery = 5

func TestMain(m *testing.M) {
	raft.SetLogger(&raft.DefaultLogger{Logger: stdlog.New(io.Discard, "", 0)})
	os.Exit(m.Run())
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// A cluster runs members on an in-memory network. It must be used in a synctest bubble.
type cluster struct {
	t       *testing.T
	network memnet.Network
}

// address returns the host and port of member id.
func address(id uint64) string { return fmt.Sprintf("127.0.0.%d:2380", id) }

// newOptions returns the options of member id, and adds its URL to peers.
func (c *cluster) newOptions(id uint64, peers map[fabric.MemberID]string) options {
	peers[fabric.MemberID(id)] = "http://" + address(id)
	return options{
		id:            id,
		dir:           c.t.TempDir(),
		snapshotEvery: snapshotEvery,
		network:       mesh.Config{Peers: peers, Dial: c.network.Dial},
	}
}

func (c *cluster) listen(id uint64) net.Listener {
	c.t.Helper()
	l, err := c.network.Listen(address(id))
	must(c.t, err)
	return l
}

func (c *cluster) start(o options) *member {
	c.t.Helper()
	o.network.Listener = c.listen(o.id)

	m, err := startMember(o)
	must(c.t, err)
	c.t.Cleanup(m.stop)
	return m
}

func (c *cluster) restart(m *member) *member {
	c.t.Helper()
	m.stop()
	return c.start(m.options)
}

// bootstrap starts the members 1 to n.
func (c *cluster) bootstrap(n uint64) (members []*member) {
	var all []options
	peers := map[fabric.MemberID]string{}
	for id := range n {
		all = append(all, c.newOptions(id+1, peers))
	}
	for _, o := range all {
		members = append(members, c.start(o))
	}
	return members
}

// expect sends one request to m and checks the response, which must contain text.
func expect(t *testing.T, m *member, method, path, body string, status int, text string) {
	t.Helper()
	w := httptest.NewRecorder()
	m.handler().ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), method, path, strings.NewReader(body)))
	if w.Code != status || !strings.Contains(w.Body.String(), text) {
		t.Fatalf("member %d: %s %s = %d %q, want %d %q", m.id, method, path, w.Code, w.Body, status, text)
	}
}

// fill writes enough keys for the log to be compacted, and checkFilled reads them.
func fill(t *testing.T, m *member) {
	t.Helper()
	for i := range 4 * snapshotEvery {
		expect(t, m, "PUT", fmt.Sprint("/key", i), fmt.Sprint("value", i), http.StatusNoContent, "")
	}
}

func checkFilled(t *testing.T, m *member) {
	t.Helper()
	for i := range 4 * snapshotEvery {
		expect(t, m, "GET", fmt.Sprint("/key", i), "", http.StatusOK, fmt.Sprint("value", i))
	}
}

func TestWritesSurviveLeaderFailureSnapshotAndRestartOfAll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{t: t}
		members := c.bootstrap(3)
		expect(t, members[0], "PUT", "/colour", "\xffblue", http.StatusNoContent, "")

		// Once the logs are compacted, a new leader keeps no entries for a member that it has not heard.
		fill(t, members[0])
		leader := members[0].node.Status().Lead - 1
		members[leader].stop()
		other := members[(leader+1)%3]
		fill(t, other)
		if first, _ := other.log.FirstIndex(); first <= members[leader].applied+1 {
			t.Fatalf("the log starts at index %d, so the stopped member needs no snapshot", first)
		}
		members[leader] = c.restart(members[leader])
		checkFilled(t, members[leader])

		for _, m := range members {
			m.stop()
		}
		for i, m := range members {
			members[i] = c.restart(m)
		}
		for _, m := range members {
			checkFilled(t, m)
			expect(t, m, "GET", "/colour", "", http.StatusOK, "\xffblue")
		}
	})
}

func TestLeaderKeepsEntriesForMemberThatHasJustStopped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{t: t}
		members := c.bootstrap(3)
		expect(t, members[0], "PUT", "/colour", "blue", http.StatusNoContent, "")
		time.Sleep(100 * time.Millisecond)

		lead := members[0].node.Status().Lead
		leader, follower := members[lead-1], members[lead%3]
		follower.stop()
		fill(t, leader)
		if first, _ := leader.log.FirstIndex(); first > follower.applied+1 {
			t.Errorf("the log starts at index %d, but the stopped member needs index %d", first, follower.applied+1)
		}
	})
}

// The only member is replaced by two others, which then restart with their original options.
func TestMembersAreAddedAndRemovedThroughHTTP(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{t: t}
		first := c.bootstrap(1)[0]
		fill(t, first)
		var added []*member
		for _, id := range []uint64{2, 3} {
			o := c.newOptions(id, map[fabric.MemberID]string{1: first.network.Peers[1]})
			o.join = true
			expect(t, first, "PUT", fmt.Sprint("/members/", id), o.network.Peers[fabric.MemberID(id)], http.StatusNoContent, "")
			added = append(added, c.start(o))
			checkFilled(t, added[len(added)-1])
		}
		expect(t, added[0], "DELETE", "/members/1", "", http.StatusNoContent, "")
		select {
		case <-first.done:
		case <-time.After(timeout):
			t.Fatal("the removed member did not stop")
		}
		if !errors.Is(first.err, raftdv.ErrRemoved) {
			t.Errorf("the removed member stopped with %v, want ErrRemoved", first.err)
		}
		for i, m := range added {
			added[i] = c.restart(m)
		}
		expect(t, added[0], "PUT", "/colour", "red", http.StatusNoContent, "")
		expect(t, added[1], "GET", "/colour", "", http.StatusOK, "red")
	})
}

// The commit index of the removal does not reach the log's file.
func TestMemberRestartsAloneAfterRemovingTheOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{t: t}
		members := c.bootstrap(2)
		expect(t, members[0], "DELETE", "/members/2", "", http.StatusNoContent, "")
		members[1].stop()
		expect(t, c.restart(members[0]), "PUT", "/colour", "blue", http.StatusNoContent, "")
	})
}

func TestSurvivorRecoversWithEveryAcknowledgedWrite(t *testing.T) {
	for _, role := range []string{"leader", "follower"} {
		t.Run(role, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { testRecovery(t, role == "leader") })
		})
	}
}

func testRecovery(t *testing.T, leads bool) {
	c := &cluster{t: t}
	members := c.bootstrap(3)
	fill(t, members[0])
	i := slices.IndexFunc(members, func(m *member) bool { return (m.node.Status().Lead == m.id) == leads })
	survivor, lost := members[i], slices.Concat(members[:i], members[i+1:])

	// The commit index of the last write does not reach the disk, and the write follows the last snapshot.
	for written := false; !written || survivor.snapshotted == survivor.applied; written = true {
		expect(t, survivor, "PUT", "/colour", "blue", http.StatusNoContent, "")
		synctest.Wait()
	}
	for _, m := range members {
		m.stop()
	}

	o := survivor.options
	if term, index, err := logEnd(o); err != nil || term == 0 || index < survivor.applied {
		t.Errorf("the log ends at index %d of term %d, want at least %d; the error is %v", index, term, survivor.applied, err)
	}
	if _, err := recoverMember(options{id: lost[0].id, dir: o.dir}); err == nil {
		t.Fatal("another member recovers from the survivor's directory")
	}

	clusterID, err := recoverMember(o)
	must(t, err)
	if _, err := startMember(o); err == nil || !strings.Contains(err.Error(), fmt.Sprint("--cluster-id=", clusterID)) {
		t.Fatalf("a start with the old cluster's ID returns %v, want an error that names the new one", err)
	}

	o.network.ClusterID = clusterID
	survivor = c.start(o)
	checkFilled(t, survivor)
	expect(t, survivor, "GET", "/colour", "", http.StatusOK, "blue")

	// An old majority that returns must not overwrite the new cluster.
	for i, m := range lost {
		lost[i] = c.start(m.options)
	}
	expect(t, lost[0], "PUT", "/colour", "red", http.StatusNoContent, "")
	time.Sleep(timeout)
	expect(t, survivor, "GET", "/colour", "", http.StatusOK, "blue")

	for _, m := range lost {
		m.stop()
		o := m.options
		o.dir = t.TempDir()
		o.join = true
		o.network.ClusterID = clusterID
		expect(t, survivor, "PUT", fmt.Sprint("/members/", o.id), "http://"+address(o.id), http.StatusNoContent, "")
		lost[0] = c.start(o)
		checkFilled(t, lost[0])
	}
	survivor.stop()
	expect(t, lost[0], "GET", "/colour", "", http.StatusOK, "blue")
}

func TestRecoveryRefusesADirectoryWithoutALog(t *testing.T) {
	if _, err := recoverMember(options{id: 1, dir: t.TempDir()}); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("got the error %v, want one about the missing log", err)
	}
}

func TestInvalidRequestsAreRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{t: t}
		m := c.bootstrap(1)[0]
		expect(t, m, "GET", "/none", "", http.StatusNotFound, "")
		expect(t, m, "PUT", "/members/0", "", http.StatusBadRequest, "positive")
		expect(t, m, "PUT", "/members/2", "nowhere", http.StatusServiceUnavailable, "no valid URL")
		expect(t, m, "DELETE", "/members/1", "", http.StatusServiceUnavailable, "last voter")
		expect(t, m, "PUT", "/a", "1", http.StatusNoContent, "")
		expect(t, m, "GET", status.DebugPath, "", http.StatusOK, "incarnation")
		expect(t, m, "GET", "/debug/metrics", "", http.StatusOK, `raftdv_health_cause{cause="unreachable"`)
	})
}

func TestReopenedLogLacksReplacedEntries(t *testing.T) {
	file := filepath.Join(t.TempDir(), "log.db")
	l, err := openLog(file)
	must(t, err)
	entry := func(index, term uint64) *raftpb.Entry { return &raftpb.Entry{Index: &index, Term: &term} }
	must(t, l.save(&raft.Ready{MustSync: true, Entries: []*raftpb.Entry{entry(1, 1), entry(2, 1), entry(3, 1)}}))
	must(t, l.save(&raft.Ready{MustSync: true, Entries: []*raftpb.Entry{entry(2, 2)}}))
	must(t, l.db.Close())
	l, err = openLog(file)
	must(t, err)
	defer l.db.Close()
	last, _ := l.LastIndex()
	if term, _ := l.Term(last); last != 2 || term != 2 {
		t.Errorf("the log ends with entry %d of term %d, want entry 2 of term 2", last, term)
	}
}
