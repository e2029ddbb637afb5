//go:build long

package main

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/version"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/raftdv/dv/integration/cluster"
	"github.com/raftdv/dv/integration/netns"
	"github.com/raftdv/dv/internal/audit/byzantine"
	"github.com/raftdv/dv/internal/testenv"
)

// A fault starts a cluster, and does something to it that makes these alerts pending, and no others. How long they wait is
// for alerts_test.yaml.
var faults = map[string]struct {
	do   func(*testing.T) *watched
	want []string
}{
	"the leader dies and comes back": {do: func(t *testing.T) *watched {
		w := watch(t, cluster.Config{})
		w.killLeader()
		return w
	}},
	"a member is down": {do: func(t *testing.T) *watched {
		w := watch(t, cluster.Config{})
		w.Members()[0].Kill()
		w.until(`sum_over_time((up == bool 0)[1m:1s]) > 3`)
		return w
	}},
	"only TCP and raft's own elections are wanted": {do: func(t *testing.T) *watched {
		return watch(t, cluster.Config{Args: []string{"--dv-fabrics=stream", "--dv-elections=off"}})
	}},
	"a member is rolled back to stock etcd": {want: []string{"raftdvFastElectionsOff"}, do: func(t *testing.T) *watched {
		stock := must(cluster.Build(t.Context(), cluster.Etcd))(t)
		w := watch(t, cluster.Config{})
		m := w.Members()[0]
		m.Stop()
		m.SetBinary(stock)
		w.restart(m)
		return w
	}},
	"a disk is emptied": {want: []string{"raftdvDiskWentBack"}, do: func(t *testing.T) *watched {
		w := watch(t, cluster.Config{Args: []string{"--dv-rollback=recover"}})
		_, followers := w.roles()
		followers[0].Kill()
		w.must(followers[0].Empty())
		w.restart(followers[0])
		return w
	}},
	"a disk is emptied while another member is down": {want: []string{"raftdvDiskNotMended", "raftdvDiskWentBack"}, do: func(t *testing.T) *watched {
		w := watch(t, cluster.Config{Args: []string{"--dv-rollback=recover"}})
		_, followers := w.roles()
		followers[0].Kill()
		w.must(followers[0].Empty())
		followers[1].Kill()
		w.restarted = true
		w.must(followers[0].Start())
		return w
	}},
	"members pause again and again": {want: []string{"raftdvFailoverSlow"}, do: func(t *testing.T) *watched {
		w := watch(t, cluster.Config{})
		var pauses sync.WaitGroup
		t.Cleanup(pauses.Wait)
		pauses.Go(func() {
			for i, tick := 0, time.Tick(300*time.Millisecond); t.Context().Err() == nil; i++ {
				m := w.Members()[i%len(w.Members())]
				paused := m.Pause()
				<-tick
				if err := errors.Join(paused, m.Resume()); err != nil {
					t.Error(err)
				}
				<-tick
			}
		})
		return w
	}},
	"a link is cut": {want: []string{"raftdvLinkCut"}, do: func(t *testing.T) *watched {
		return onLink(t, netns.Shape{Loss: 100})
	}},
	"a link loses packets": {want: []string{"raftdvPacketLoss"}, do: func(t *testing.T) *watched {
		return onLink(t, netns.Shape{Loss: 15})
	}},
	"UDP is blocked": {want: []string{"raftdvUDPBlocked"}, do: func(t *testing.T) *watched {
		return onLink(t, netns.Shape{UDPCut: true})
	}},
	"a leader signs two endorsements": {want: []string{"raftdvMemberExposed"}, do: func(t *testing.T) *watched {
		return lie(t, "two-endorsements")
	}},
	"a leader sends two logs and signs one": {want: []string{"raftdvClaimsMismatch"}, do: func(t *testing.T) *watched {
		return lie(t, "two-logs-one-claim")
	}},
	"somebody speaks in the name of a member that runs": {want: []string{"raftdvMessagesRefused"}, do: func(t *testing.T) *watched {
		w := watch(t, cluster.Config{})
		w.campaigner(w.Members()[0], w.Members()[1])()
		return w
	}},
	"a member campaigns again and again": {want: []string{"raftdvMemberDisruptive"}, do: func(t *testing.T) *watched {
		w := watch(t, cluster.Config{})
		leader, followers := w.roles()
		campaign := w.campaigner(followers[0], leader)
		followers[0].Kill()
		w.until(`up == 0`)
		const campaigns = 20
		for i, tick := 0, time.Tick(lookEvery); i < campaigns; i++ {
			campaign()
			<-tick
		}
		return w
	}},
}

func TestAlerts(t *testing.T) {
	caused := map[string]bool{}
	for _, name := range slices.Sorted(maps.Keys(faults)) {
		f := faults[name]
		for _, alert := range f.want {
			caused[alert] = true
		}
		t.Run(name, func(t *testing.T) { f.do(t).pending(f.want...) })
	}
	for _, a := range alerts {
		if !caused[a.name] {
			t.Errorf("no fault causes %s", a.name)
		}
	}
}

// steadyFor is how long the alerts must stay as they are wanted: several scrapes and evaluations.
const steadyFor = 4 * scrapeEvery

// hole is what a label that is not there leaves in a description, or a template that fails.
var hole = regexp.MustCompile(`  | \.|\(\)|""|<`)

// pending waits until the expressions of just these alerts are true, and stay so.
func (w *watched) pending(want ...string) {
	w.t.Helper()
	var descriptions []string
	since := time.Now()
	w.eventually(func() error {
		var got []string
		descriptions = nil
		for _, r := range w.rules() {
			if r.Health != "ok" {
				return fmt.Errorf("%s is %s: %s", r.Name, r.Health, r.LastError)
			}
			if w.restarted && r.Name == "raftdvMessagesRefused" {
				continue // a few may be, which is why it waits
			}
			for _, a := range r.Alerts {
				got, descriptions = append(got, r.Name), append(descriptions, a.Annotations["description"])
			}
		}
		if slices.Sort(got); !slices.Equal(slices.Compact(got), want) {
			since = time.Now()
		}
		if time.Since(since) < steadyFor {
			return fmt.Errorf("want %v for %v, and these are pending: %q", want, steadyFor, descriptions)
		}
		return nil
	})
	for _, text := range descriptions {
		if w.t.Log(text); hole.MatchString(text) {
			w.t.Error("the description has a hole")
		}
	}
}

type ruleState struct {
	Name, Health, LastError string
	Alerts                  []struct{ Annotations map[string]string }
}

func (w *watched) rules() []ruleState {
	var data struct{ Groups []struct{ Rules []ruleState } }
	w.must(w.get("rules", nil, &data))
	if len(data.Groups) != 1 || len(data.Groups[0].Rules) != len(alerts) {
		w.t.Fatalf("Prometheus has other rules: %v", data)
	}
	return data.Groups[0].Rules
}

// onLink spoils the link between the leader and a follower.
func onLink(t *testing.T, s netns.Shape) *watched {
	testenv.Require(t, testenv.TUN()...)
	network := must(netns.NewEmulated(t.Context(), 3))(t)
	t.Cleanup(func() { network.Close() })
	w := watch(t, cluster.Config{Place: network.Place})
	leader, followers := w.roles()
	network.Set(s, netns.Both(slices.Index(w.Members(), leader), slices.Index(w.Members(), followers[0]))...)
	return w
}

// lie has the first member lead, and begin an attack.
func lie(t *testing.T, attack string) *watched {
	binaries := [3]string{must(cluster.Build(t.Context(), cluster.Byzantine))(t)}
	w := watch(t, cluster.Config{
		Env:   map[string]string{byzantine.Env: attack},
		Place: func(i int, _ string) (cluster.Place, error) { return cluster.Place{Binary: binaries[i]}, nil },
	})
	first := w.Members()[0]
	leader, _ := w.roles()
	c := must(leader.Client())(t)
	defer c.Close()
	must(c.MoveLeader(t.Context(), must(first.Status(t.Context()))(t).Header.MemberId))(t)
	w.pending()
	w.must(syscall.Kill(first.Pid(), syscall.SIGUSR1))
	return w
}

// campaigner returns what asks a member for its vote in another one's name, for the next term each time.
func (w *watched) campaigner(from, to *cluster.Member) func() {
	t := w.t
	sender, voter := must(from.Status(t.Context()))(t), must(to.Status(t.Context()))(t)
	term := voter.RaftTerm
	return func() {
		term++
		vote := must(proto.Marshal(&raftpb.Message{Type: raftpb.MsgVote.Enum(), From: &sender.Header.MemberId, To: &voter.Header.MemberId, Term: &term}))(t)
		r := must(http.NewRequestWithContext(t.Context(), http.MethodPost, to.PeerURL+"/raft", bytes.NewReader(vote)))(t)
		r.Header.Set("X-Etcd-Cluster-ID", fmt.Sprintf("%x", voter.Header.ClusterId))
		r.Header.Set("X-Server-From", fmt.Sprintf("%x", sender.Header.MemberId))
		r.Header.Set("X-Server-Version", version.Version)
		must(http.DefaultClient.Do(r))(t).Body.Close()
	}
}
