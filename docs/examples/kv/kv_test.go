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
	"strings"
	"testing"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/raftdv"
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

// newOptions returns the options of member id, and adds its URL to peers.
func newOptions(t *testing.T, id uint64, peers map[uint64]string) options {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	peers[id] = "http://" + l.Addr().String()
	return options{id: id, dir: t.TempDir(), snapshotEvery: snapshotEvery, network: raftdv.Network{Peers: peers, Listener: l}}
}

func start(t *testing.T, o options) *member {
	t.Helper()
	m, err := startMember(o)
	must(t, err)
	t.Cleanup(m.stop)
	return m
}

func restart(t *testing.T, m *member) *member {
	t.Helper()
	m.stop()
	o := m.options
	o.network.Listener = nil
	return start(t, o)
}

func startCluster(t *testing.T, n uint64) (members []*member) {
	var all []options
	peers := map[uint64]string{}
	for id := range n {
		all = append(all, newOptions(t, id+1, peers))
	}
	for _, o := range all {
		members = append(members, start(t, o))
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
	members := startCluster(t, 3)
	expect(t, members[0], "PUT", "/colour", "\xffblue", http.StatusNoContent, "")
	leader := members[0].node.Status().Lead - 1
	members[leader].stop()
	other := members[(leader+1)%3]
	fill(t, other)
	if first, _ := other.log.FirstIndex(); first <= members[leader].applied+1 {
		t.Fatalf("the log starts at index %d, so the stopped member needs no snapshot", first)
	}
	members[leader] = restart(t, members[leader])
	checkFilled(t, members[leader])

	for _, m := range members {
		m.stop()
	}
	for i, m := range members {
		members[i] = restart(t, m)
	}
	for _, m := range members {
		checkFilled(t, m)
		expect(t, m, "GET", "/colour", "", http.StatusOK, "\xffblue")
	}
}

// The only member is replaced by two others, which then restart with their original options.
func TestMembersAreAddedAndRemovedThroughHTTP(t *testing.T) {
	first := startCluster(t, 1)[0]
	fill(t, first)
	var added []*member
	for _, id := range []uint64{2, 3} {
		o := newOptions(t, id, map[uint64]string{1: first.network.Peers[1]})
		o.join = true
		expect(t, first, "PUT", fmt.Sprint("/members/", id), o.network.Peers[id], http.StatusNoContent, "")
		added = append(added, start(t, o))
		checkFilled(t, added[len(added)-1])
	}
	expect(t, added[0], "DELETE", "/members/1", "", http.StatusNoContent, "")
	select {
	case <-first.done:
	case <-time.After(timeout):
		t.Fatal("the removed member did not stop")
	}
	if !errors.Is(first.err, raftdv.ErrMemberRemoved) {
		t.Errorf("the removed member stopped with %v, want ErrMemberRemoved", first.err)
	}
	for i, m := range added {
		added[i] = restart(t, m)
	}
	expect(t, added[0], "PUT", "/colour", "red", http.StatusNoContent, "")
	expect(t, added[1], "GET", "/colour", "", http.StatusOK, "red")
}

func TestInvalidRequestsAreRefused(t *testing.T) {
	m := startCluster(t, 1)[0]
	expect(t, m, "GET", "/none", "", http.StatusNotFound, "")
	expect(t, m, "PUT", "/members/0", "", http.StatusBadRequest, "positive")
	expect(t, m, "PUT", "/members/2", "nowhere", http.StatusServiceUnavailable, "no valid URL")
	expect(t, m, "DELETE", "/members/1", "", http.StatusServiceUnavailable, "last member")
	expect(t, m, "PUT", "/a", "1", http.StatusNoContent, "")
	expect(t, m, "GET", raftdv.DebugPath, "", http.StatusOK, "incarnation")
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
