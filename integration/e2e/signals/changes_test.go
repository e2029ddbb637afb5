//go:build long

package signals

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/raftdv/dv/integration/rig/netns"
)

// A change is a request to change the membership.
type change struct {
	name    string
	request func(context.Context, *site) error
}

func add(through int) change {
	return change{
		name: "add a voter through " + name(through),
		request: func(ctx context.Context, s *site) error {
			_, err := s.clients[through].MemberAdd(ctx, []string{"http://" + netns.Host(m4) + ":1"})
			return err
		},
	}
}

func remove(member, through int) change {
	return change{
		name: fmt.Sprintf("remove %s through %s", name(member), name(through)),
		request: func(ctx context.Context, s *site) error {
			_, err := s.clients[through].MemberRemove(ctx, s.ids[member])
			if errors.Is(err, rpctypes.ErrMemberNotFound) {
				return nil // An earlier attempt has timed out, but has taken effect.
			}
			return err
		},
	}
}

func promote(through int) change {
	return change{
		name: "promote m4 through " + name(through),
		request: func(ctx context.Context, s *site) error {
			_, err := s.clients[through].MemberPromote(ctx, s.ids[m4])
			return err
		},
	}
}

// refusals lists the errors with which etcd protects its quorum. A timeout is none, because the change may follow.
var refusals = []error{rpctypes.ErrUnhealthy, rpctypes.ErrMemberNotEnoughStarted, rpctypes.ErrMemberLearnerNotReady}

func (c change) refusal() signal {
	return signal("refusal to " + c.name)
}

// try requests a change once, and notes whether it is refused or accepted.
func (o *observer) try(c change) {
	ctx, cancel := context.WithTimeout(o.site.t.Context(), changeTimeout)
	defer cancel()

	err := c.request(ctx, o.site)
	switch {
	case err == nil:
		o.note(signal("client may " + c.name))
	case slices.ContainsFunc(refusals, func(refusal error) bool { return errors.Is(err, refusal) }):
		o.note(c.refusal())
	default:
		o.site.t.Logf("The request to %s has failed with %s: %v", c.name, o.site.binary, err)
	}
}
