package nemesis

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/raftdv/dv/integration/rig/task"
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
func replace(ctx context.Context, v *victim) error {
	if err := v.scene.site.Remove(ctx, v.Host); err != nil {
		return err
	}

	v.observed = "the cluster has removed " + v.name
	v.heal = func(ctx context.Context) (string, error) {
		err := v.scene.site.Add(ctx, v.Host)
		return v.scene.name(v.number) + " has joined", err
	}
	return nil
}

// changeTwice changes the voters twice without a pause. It removes two victims, or else one and then adds a voter
// that is never started. Healing removes that voter, and replaces the victims.
func changeTwice(ctx context.Context, v *victim) error {
	at := v.scene.site
	victims := v.step.Members[:min(2, len(v.step.Members))]
	via := v.coordinator()
	client := at.Hosts[via].Client()

	var changes []Change
	for _, m := range victims {
		changes = append(changes, requestChange(ctx, "remove "+v.scene.name(m), func(ctx context.Context) error {
			_, err := client.MemberRemove(ctx, at.Hosts[m].ID())
			return err
		}))
	}
	if len(victims) == 1 {
		changes = append(changes, requestChange(ctx, "add a voter", func(ctx context.Context) error {
			_, err := client.MemberAdd(ctx, []string{absentPeerURL})
			return err
		}))
	}

	v.results.Changes = changes
	v.observed = fmt.Sprintf("%s was asked to %s and to %s", v.scene.name(via), changes[0].Request, changes[1].Request)
	v.heal = func(ctx context.Context) (string, error) {
		err := at.RemoveURL(ctx, absentPeerURL)
		for _, m := range victims {
			err = errors.Join(err, at.Remove(ctx, at.Hosts[m]))
		}
		for _, m := range victims {
			if err == nil {
				err = at.Add(ctx, at.Hosts[m])
			}
		}
		return "", err
	}
	return checkChanges(changes)
}

// coordinator returns the member to which changes are sent: a follower that stays in the cluster and can apply
// them, or else the leader.
func (v *victim) coordinator() int {
	for m, h := range v.scene.site.Hosts {
		impeded := v.scene.incarnation(m) == 0 || (h.Syncs != nil && h.Syncs.Delayed() == nil)
		if m != v.leader && !impeded && !slices.Contains(v.step.Members, m) {
			return m
		}
	}
	return max(v.leader, 0)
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
		if !errors.Is(err, rpctypes.ErrUnhealthy) || !task.Sleep(ctx, observeInterval) {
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
