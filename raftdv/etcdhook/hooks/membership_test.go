package hooks

import (
	"reflect"
	"testing"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/transport"
)

// joiningServer returns a member of a cluster of two voters and a learner that has not applied its
// own client URLs yet.
func joiningServer() *fakeServer {
	return &fakeServer{members: []*membership.Member{
		{ID: 1, RaftAttributes: membership.RaftAttributes{PeerURLs: []string{"http://127.0.0.1:1"}}},
		{ID: 2, Attributes: membership.Attributes{Name: "b"}},
		{ID: 3, RaftAttributes: membership.RaftAttributes{IsLearner: true}},
	}}
}

func (s *fakeServer) publish() { s.members[0].ClientURLs = []string{"http://127.0.0.1:4"} }

func TestMembersOfListsVotersAndLearners(t *testing.T) {
	want := transport.Members{Voters: []fabric.MemberID{1, 2}, Learners: []fabric.MemberID{3}, Applied: 9}
	want.Labels = map[fabric.MemberID]transport.Label{1: {}, 2: {Name: "b"}, 3: {}}
	members := membersOf(joiningServer())
	for range 2 {
		if got := members(); !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, want %+v", got, want)
		}
	}
}

func TestConfigurationEpochIncreasesWithEveryMembershipChange(t *testing.T) {
	last := uint64(0)
	for _, c := range []struct{ voters, learners, removed int }{
		{1, 0, 0}, {2, 0, 0}, {2, 1, 0}, {3, 0, 0}, {2, 0, 1}, {2, 1, 1}, {2, 0, 2}, {3, 0, 2}, {4, 0, 2}, {3, 0, 3},
	} {
		got := epochOf(c.voters, c.learners, c.removed)
		if got <= last {
			t.Errorf("%+v: epoch %d is not greater than the previous epoch %d", c, got, last)
		}
		last = got
	}
}

// A member that catches up can apply the addition and the removal of another one between two calls.
// It must arrive at the same epoch as the members that saw both steps.
func TestEpochCountsMembersThatCameAndWentUnseen(t *testing.T) {
	s := joiningServer()
	s.publish()
	members := membersOf(s)
	for removed, want := range []uint64{5, 8, 11} {
		s.removed = removed
		if got := members().Epoch; got != want {
			t.Errorf("epoch with %d removed members = %d, want %d", removed, got, want)
		}
	}
}

// A growingServer adds a member on every call of AppliedIndex.
type growingServer struct{ fakeServer }

func (s *growingServer) AppliedIndex() uint64 {
	s.members = append(s.members, &membership.Member{ID: types.ID(len(s.members) + 1)})
	return uint64(len(s.members))
}

func TestMembersIncludeAllChangesUpToAppliedIndex(t *testing.T) {
	members := membersOf(&growingServer{})
	for range 3 {
		if m := members(); m.Applied == 0 || len(m.Voters) < int(m.Applied) {
			t.Errorf("%d voters with %d changes", len(m.Voters), m.Applied)
		}
	}
}

// A joining member mistakes learners for voters until it has caught up.
func TestJoiningMemberReportsNoConfigurationEpochUntilCaughtUp(t *testing.T) {
	s := joiningServer()
	members := membersOf(s)
	if got := members(); len(got.Voters) != 2 || got.Epoch != 0 {
		t.Errorf("members at startup = %+v, want 2 voters and epoch 0", got)
	}

	s.publish()
	if got := members(); got.Epoch != 5 {
		t.Errorf("members after the client URLs were applied = %+v, want epoch 5", got)
	}
}

// A member that is or will be the only one has no URLs at which to look for a duplicate of itself.
func TestKnownURLsAreEmptyForSingleMember(t *testing.T) {
	for _, c := range []struct {
		members int
		forced  bool
		want    string
	}{
		{members: 2, want: "http://127.0.0.1:1"},
		{members: 2, forced: true},
		{members: 1},
	} {
		s := joiningServer()
		s.members = s.members[:c.members]
		if got := knownURLs(s, c.forced)(); got.String() != c.want {
			t.Errorf("%d members, forced %v: %q, want %q", c.members, c.forced, got, c.want)
		}
	}
}
