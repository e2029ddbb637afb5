//go:build format1

package main

import (
	"context"
	"errors"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/raftdv/replica"
)

func kind() string { return "format 1" }

func newMachine(s *state) replica.StateMachine[struct{}] { return s }

func (s *state) Apply(command []byte) (none struct{}) {
	s.apply(command)
	return none
}

func (m *member) transfer(context.Context, fabric.MemberID) error { return errors.ErrUnsupported }
func (m *member) proposeAsLeader(context.Context, []byte) error   { return errors.ErrUnsupported }
