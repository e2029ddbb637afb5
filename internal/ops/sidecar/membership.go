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

// A remoteSidecar identifies the sidecar of another member.
type remoteSidecar struct {
	id            fabric.MemberID
	name, address string
}

// followMembers maintains a link to the sidecar of every other member. It puts this sidecar on
// standby while the member runs fast elections itself.
func (r *runner) followMembers(ctx context.Context) error {
	linked := map[remoteSidecar]context.CancelFunc{}
	stockPid, standby, wasIdle, warned := 0, false, "", false
	for {
		// The error is ignored here because pollStatus logs why the member is unreachable.
		if list, err := r.member.members(ctx); err == nil {
			r.warn("some members cannot be monitored", r.setMembers(ctx, list, linked))
		}
		on, pid := false, r.pidNow()
		if pid != stockPid { // scraping metrics is expensive, so a stock etcd process is scraped only once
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
		r.warn("this sidecar is not ready to take part in a failover", idle)
		if warned = warned || idle != nil; warned && wasIdle == "" {
			warned = false
			r.Logger.Info("this sidecar is ready again")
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

// address returns the UDP address of the sidecar of m.
func (r *runner) address(m *etcdserverpb.Member) (string, error) {
	if len(m.PeerURLs) > 0 {
		if u, err := url.Parse(m.PeerURLs[0]); err == nil {
			if port, err := strconv.Atoi(u.Port()); err == nil {
				return net.JoinHostPort(u.Hostname(), strconv.Itoa(cmp.Or(r.Port, port+portOffset))), nil
			}
		}
	}
	return "", fmt.Errorf("member %x has the peer URLs %q, but the first must have a host and a port", m.ID, m.PeerURLs)
}

func (r *runner) receiveFrom(ctx context.Context, from remoteSidecar) {
	trouble := fmt.Sprintf("no reports from the sidecar of %s at UDP %s", cmp.Or(from.name, from.id.String()), from.address)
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
				r.Logger.Info("connected to another sidecar", zap.String("name", from.name), zap.String("udp", from.address))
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
