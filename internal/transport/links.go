package transport

import (
	"fmt"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/base/chans"
	"github.com/raftdv/dv/internal/network"
)

// protocol is the name under which the transport runs on the mesh.
const protocol = "raft"

// openLinks opens the network layer. The transport uses network.Links and not a network.Port, because its
// router is a part of the engine.
func (t *Transport) openLinks() error {
	program := network.LinksConfig{
		Identity: network.Identity{
			ID:          t.self(),
			Incarnation: t.incarnation,
			Protocol:    protocol,
		},
		Features:       t.features(),
		Receiver:       t.newReceiver,
		ListenerFailed: func(err error) { t.fail(fmt.Errorf("raftdv: %w", err)) },
		Membership:     admission{t: t},
		HasFallback:    !t.cfg.RequireFabric,
		Bulk:           t.cfg.Delivery != DeliveryOrdered,
		Checked:        t.monitor.check,
		Server:         t.fallbackInfo.Server,
	}
	if program.Server == nil && !t.standalone {
		program.Server = &network.Server{URLs: t.URLs}
	}

	var err error
	t.links, err = network.NewLinks(network.Config(t.cfg.Network), program)
	if err != nil {
		return err
	}
	t.ports.list = t.links.Fabrics()
	return nil
}

// fail tells the program that this member must stop.
func (t *Transport) fail(err error) {
	chans.Offer(t.ErrorC, err) // If the channel is full, an error has already been reported.
}

// admission implements bootstrap.Membership with raft's configuration.
type admission struct{ t *Transport }

func (a admission) IsRemoved(id fabric.MemberID) bool { return a.t.raft.IsIDRemoved(uint64(id)) }

func (a admission) DialedByUnknown(id fabric.MemberID, urls []string) {
	a.t.AddRemote(types.ID(id), urls)
}

func (a admission) ReportedRemoved() { a.t.fail(ErrRemoved) }
