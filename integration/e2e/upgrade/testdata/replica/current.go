//go:build !format1

package main

import (
	"context"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/raftdv/replica"
)

func kind() string {
	if *durable {
		return "durable"
	}
	return "current"
}

func newMachine(s *state) replica.StateMachine[struct{}] {
	if *durable {
		return openDatabase(*dir+".db", s)
	}
	return s
}

func (s *state) Apply(_ uint64, command []byte) (none struct{}, _ error) {
	s.apply(command)
	return none, nil
}

func (m *member) transfer(ctx context.Context, to fabric.MemberID) error {
	return m.TransferLeadership(ctx, to)
}

// proposeAsLeader takes the leadership, and confines a command to its term.
func (m *member) proposeAsLeader(ctx context.Context, command []byte) error {
	if err := m.TransferLeadership(ctx, fabric.MemberID(*id)); err != nil {
		return err
	}
	leading, term, err := m.Lead(ctx)
	if err != nil {
		return err
	}

	_, err = m.ProposeInTerm(leading, term, command)
	return err
}
