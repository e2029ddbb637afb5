package nemesis

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/raftdv/dv/integration/rig/load"
)

const (
	// changeTimeout bounds each member change. It is the default of etcdctl.
	changeTimeout = 5 * time.Second
	// A change that fails after minChangeWait has timed out, and was not refused. The error does not
	// tell the two apart if the server gives up first, as etcd-dv does after 4 s.
	minChangeWait = 3 * time.Second
	// absentPeerURL is the address of a voter that is added but never started.
	absentPeerURL = "http://127.0.0.1:1"
)

// A Change is the outcome of a request to add or remove a member.
type Change struct {
	Request string `json:"request"`
	// Error is empty if the change was acknowledged.
	Error    string `json:"error,omitempty"`
	TimedOut bool   `json:"timed_out,omitempty"`
}

// replace removes a member from the cluster. Healing adds a new member on the same host.
func replace(ctx context.Context, s *Scene, in *Injection) error {
	h := in.victims[0]
	if err := s.Site.Remove(ctx, h.Host); err != nil {
		return err
	}

	in.Observed = "the cluster has removed " + h.Member.Name
	in.Removed = members(in.victims)
	in.heal = func(ctx context.Context) (string, error) {
		if err := s.Site.Add(ctx, h.Host); err != nil {
			return "", err
		}
		return h.Host.Member().Name + " has joined", nil
	}
	return nil
}

// dispensable selects two followers, or one if the cluster has fewer than five members. Followers that
// are down come first, because etcd refuses a removal that would cost the quorum.
func dispensable(hosts []Host) []Host {
	var down, up []Host
	for _, h := range hosts[1:] {
		if h.Member.Pid() == 0 {
			down = append(down, h)
		} else {
			up = append(up, h)
		}
	}
	return slices.Concat(down, up)[:min(2, (len(hosts)-1)/2)]
}

// changeTwice changes the voters twice without a pause. It removes the victims, and if there is only
// one, it then adds a voter that is never started. Healing does not undo the changes.
func changeTwice(ctx context.Context, s *Scene, in *Injection) error {
	via := coordinator(s.Hosts, in.victims).Member
	client, err := via.Client()
	if err != nil {
		return err
	}
	defer client.Close()

	in.Removed = members(in.victims)
	for _, h := range in.victims {
		in.Changes = append(in.Changes, requestChange(ctx, "remove "+h.Member.Name, func(ctx context.Context) error {
			_, err := client.MemberRemove(ctx, h.ID())
			return err
		}))
	}
	if len(in.Removed) == 1 {
		in.Changes = append(in.Changes, requestChange(ctx, "add a voter", func(ctx context.Context) error {
			_, err := client.MemberAdd(ctx, []string{absentPeerURL})
			return err
		}))
	}

	in.Observed = fmt.Sprintf("%s was asked to %s and to %s", via.Name, in.Changes[0].Request, in.Changes[1].Request)
	return checkChanges(in.Changes)
}

// coordinator returns the host to which member changes are sent: a follower that stays in the cluster
// and can apply them, or else the leader.
func coordinator(hosts, victims []Host) Host {
	for _, h := range hosts[1:] {
		impeded := h.Syncs != nil && h.Syncs.Delayed() == nil
		if !impeded && !slices.Contains(victims, h) {
			return h
		}
	}
	return hosts[0]
}

// requestChange sends a member change. It repeats the request only while etcd refuses to propose it
// because the peers have not been connected for long enough.
func requestChange(ctx context.Context, request string, send func(context.Context) error) Change {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()

	for {
		sent := time.Now()
		err := send(ctx)
		if err == nil {
			return Change{Request: request}
		}
		if !errors.Is(err, rpctypes.ErrUnhealthy) || !load.Sleep(ctx, observeInterval) {
			return Change{Request: request, Error: err.Error(), TimedOut: time.Since(sent) >= minChangeWait}
		}
	}
}

// checkChanges returns nil if the cluster has refused no change and has acknowledged at least one.
func checkChanges(changes []Change) error {
	acknowledged := false
	for _, c := range changes {
		if c.Error == "" {
			acknowledged = true
		} else if !c.TimedOut {
			return fmt.Errorf("%s: %s", c.Request, c.Error)
		}
	}
	if !acknowledged {
		return errors.New("all member changes timed out")
	}
	return nil
}
