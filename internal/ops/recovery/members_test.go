package recovery

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
)

func member(name string, learner bool, urls ...string) *membership.Member {
	return &membership.Member{
		Attributes:     membership.Attributes{Name: name},
		RaftAttributes: membership.RaftAttributes{PeerURLs: urls, IsLearner: learner},
	}
}

func TestMembersAreStartedVotersUnlessGiven(t *testing.T) {
	backup := []*membership.Member{
		member("a", false, "http://a:1", "http://a:2"),
		member("b", false, "http://b:1"),
		member("c", true, "http://c:1"),
		member("", false, "http://d:1"),
	}
	const learner = "the learner c at http://c:1"
	const unstarted = "the member at http://d:1, which has never started"

	for given, want := range map[string]struct {
		members string
		omitted []string
	}{
		"":                          {"a=http://a:1,a=http://a:2,b=http://b:1", []string{learner, unstarted}},
		"a=http://z:1,d=http://d:1": {"a=http://z:1,d=http://d:1", []string{learner, "the voter b at http://b:1"}},
		"c=http://z:1,e=http://a:2": {"c=http://z:1,e=http://a:2", []string{unstarted, "the voter b at http://b:1"}},
	} {
		urls, _ := types.NewURLsMap(given)
		members, omitted, err := chooseMembers(urls, backup)
		if err != nil || members.String() != want.members || !slices.Equal(omitted, want.omitted) {
			t.Errorf("given %q, chooseMembers() = %v, %q, %v, want %+v", given, members, omitted, err, want)
		}
	}
}

func TestBackupWithoutUsableMembersNeedsOthers(t *testing.T) {
	for want, backup := range map[string][]*membership.Member{
		"no voter":          {member("a", true, "http://a:1")},
		"two members named": {member("default", false, "http://a:1"), member("default", false, "http://b:1")},
		"member name":       {member("a=b", false, "http://a:1")},
		"same peer URL":     {member("a", false, "http://a:1"), member("b", false, "http://a:1")},
	} {
		_, _, err := chooseMembers(nil, backup)
		if text := fmt.Sprint(err); !strings.Contains(text, want) || !strings.Contains(text, "--initial-cluster") {
			t.Errorf("chooseMembers() returned %v, want %q and the flag", err, want)
		}
	}
}
