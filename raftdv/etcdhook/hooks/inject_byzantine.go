//go:build byzantine

package hooks

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/etcd/server/v3/etcdserver/api/rafthttp"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/audit"
	"github.com/raftdv/dv/internal/core/audit/byzantine"
	"github.com/raftdv/dv/internal/etcd/compat"
	"github.com/raftdv/dv/internal/transport/auditor"
)

// A byzantineTransport lets a simulated malicious member tamper with all raft messages. It is used by
// the command "raftdv-lab attack".
type byzantineTransport struct {
	Transport
	raft   rafthttp.Raft
	mu     sync.Mutex // guards the field below
	member *byzantine.Member
}

// byzantineRaft shows the received messages to the attacker before raft gets them.
type byzantineRaft struct {
	rafthttp.Raft
	l *byzantineTransport
}

// injectFaults makes the member Byzantine. It exits unless an attack is selected, so that the
// binary cannot be used by accident.
func injectFaults(t Transport, self types.ID) Transport {
	attack, err := byzantine.Find(os.Getenv(byzantine.Env))
	if err != nil {
		fmt.Fprintf(os.Stderr, "this etcd-dv binary injects Byzantine faults and is only for raftdv-lab attack: "+
			"it requires %s: %v\n", byzantine.Env, err)
		os.Exit(2)
	}

	forge := func(b []byte) []byte {
		return bytes.ReplaceAll(b, []byte(byzantine.Original), []byte(byzantine.Forged))
	}
	l := &byzantineTransport{Transport: t, member: byzantine.New(attack, fabric.MemberID(self), forge)}
	l.member.Interval, _ = time.ParseDuration(os.Getenv(byzantine.IntervalEnv)) // The variable is optional.
	switch t := t.(type) {
	case *compat.Transport:
		l.raft = t.Raft
		t.Raft = byzantineRaft{Raft: l.raft, l: l}
	case *rafthttp.Transport:
		l.raft = t.Raft
		t.Raft = byzantineRaft{Raft: l.raft, l: l}
	}

	auditor.NewByzantine = func(
		s *audit.Signer, other func(fabric.MemberID) *audit.Signer,
	) func(*audit.Input) audit.Output {
		l.member.SetSigner(s, other)
		return l.step
	}
	auditor.SignByzantine = l.member.SignEntries // It is called only within Send, which holds the lock.

	// The member is honest until it receives the signal.
	begin := make(chan os.Signal, 1)
	signal.Notify(begin, syscall.SIGUSR1)
	go func() { // runs until the process exits
		<-begin
		l.mu.Lock()
		l.member.Begin()
		l.mu.Unlock()

		beat := time.Tick(byzantine.SendInterval)
		for {
			l.Send(nil)
			<-beat
		}
	}()
	return l
}

func (l *byzantineTransport) Send(msgs []*raftpb.Message) {
	l.mu.Lock()
	defer l.mu.Unlock()

	dv, isDV := l.Transport.(*compat.Transport)
	if end := l.member.FalseEnd(); isDV && end != nil {
		dv.Stored(&raft.Ready{Entries: []*raftpb.Entry{end}})
	}

	send, inject := l.member.Send(msgs)
	l.Transport.Send(send)
	for _, m := range inject {
		go l.raft.Process(context.Background(), m) // Raft may be waiting for this call to return.
	}
}

func (r byzantineRaft) Process(ctx context.Context, m *raftpb.Message) error {
	if m.GetType() == raftpb.MsgProp {
		r.l.mu.Lock()
		r.l.member.Receive(m)
		r.l.mu.Unlock()
	}
	return r.Raft.Process(ctx, m)
}

func (l *byzantineTransport) step(in *audit.Input) audit.Output {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.member.Step(in)
}
