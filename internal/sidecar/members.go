package sidecar

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"strconv"
	"time"

	"go.uber.org/zap"

	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/raftdv/dv/fabric"
)

// remoteSidecar is the observer of another member.
type remoteSidecar struct {
	id            fabric.MemberID
	name, address string
}

// followMembers keeps a link to the observer of each other member. It puts the observer on standby while the member does not need it.
func (r *runner) followMembers(ctx context.Context) error {
	linked := map[remoteSidecar]context.CancelFunc{}
	stockPid, standby, wasIdle, warned := 0, false, "", false
	for {
		if list, err := r.member.members(ctx); err == nil { // the status says why not
			r.warn("not all members can be observed", r.setMembers(ctx, list, linked))
		}
		on, pid := false, r.pidNow()
		if pid != stockPid { // metrics are much work for a member, and a process of stock etcd stays one
			var err error
			if on, err = r.member.arbitrates(ctx); errors.Is(err, errStock) {
				stockPid = pid
			}
		}
		var idle error
		r.input(func(o *core, now time.Duration) {
			o.standby = on
			why := o.whyNotReady(now)
			if why != "" && why == wasIdle && !on {
				idle = errors.New(why)
			}
			wasIdle = why
		})
		r.warn("this observer would not help to replace a leader now", idle)
		if warned = warned || idle != nil; warned && wasIdle == "" {
			warned = false
			r.Logger.Info("this observer is ready again")
		}
		switch {
		case on && !standby:
			r.Logger.Info("on standby: all voters are etcd-dv, which has fast elections of its own")
		case standby && !on:
			r.Logger.Info("leaving standby: the member no longer reports fast elections of its own")
		}
		standby = on
		if !sleep(ctx, membersInterval) {
			return nil
		}
	}
}

func (r *runner) setMembers(ctx context.Context, list []*etcdserverpb.Member, linked map[remoteSidecar]context.CancelFunc) (err error) {
	var voters, learners []fabric.MemberID
	wanted, own := map[remoteSidecar]bool{}, ""
	for _, m := range list {
		id := fabric.MemberID(m.ID)
		if m.IsLearner {
			learners = append(learners, id)
		} else {
			voters = append(voters, id)
		}
		address, bad := r.address(m)
		switch {
		case bad != nil:
			err = errors.Join(err, bad)
		case id == r.core.self:
			own = m.PeerURLs[0]
		default:
			wanted[remoteSidecar{id, m.Name, address}] = true
		}
	}
	r.input(func(o *core, now time.Duration) {
		r.peerURL, err = own, errors.Join(err, o.setMembers(now, voters, learners))
	})
	for o, cancel := range linked {
		if !wanted[o] {
			cancel()
			delete(linked, o)
		}
	}
	for o := range wanted {
		if linked[o] == nil {
			var own context.Context
			own, linked[o] = context.WithCancel(ctx)
			r.group.Go(func() error { r.receiveFrom(own, o); return nil })
		}
	}
	return err
}

// address is where the observer of a member is.
func (r *runner) address(m *etcdserverpb.Member) (string, error) {
	if len(m.PeerURLs) > 0 {
		if u, err := url.Parse(m.PeerURLs[0]); err == nil {
			if port, err := strconv.Atoi(u.Port()); err == nil {
				return net.JoinHostPort(u.Hostname(), strconv.Itoa(cmp.Or(r.Port, port+portOffset))), nil
			}
		}
	}
	return "", fmt.Errorf("member %x has the peer URLs %q, and the first has to have a host and a port", m.ID, m.PeerURLs)
}

func (r *runner) receiveFrom(ctx context.Context, from remoteSidecar) {
	trouble := fmt.Sprintf("the observer of %s at UDP %s is not heard", cmp.Or(from.name, from.id.String()), from.address)
	defer r.warn(trouble, nil)
	for {
		heard := false
		err := r.links.receive(ctx, from.address, func(b []byte) error {
			report, err := parseReport(b, r.core.cluster, from.id)
			if err == nil {
				r.input(func(o *core, now time.Duration) { err = o.handleReport(now, report) })
			}
			if err == nil && !heard {
				heard = true
				r.warn(trouble, nil)
				r.Logger.Info("another observer is heard", zap.String("name", from.name), zap.String("udp", from.address))
			}
			return err
		})
		if ctx.Err() != nil {
			return
		}
		if r.warn(trouble, explain(err)); !sleep(ctx, redialInterval) {
			return
		}
	}
}
