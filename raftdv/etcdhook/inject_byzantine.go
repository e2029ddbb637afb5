//go:build byzantine

package etcdhook

import (
	"bytes"
	"fmt"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/audit"
	"github.com/raftdv/dv/internal/core/audit/byzantine"
	"github.com/raftdv/dv/internal/etcd/compat"
	"github.com/raftdv/dv/internal/transport/auditor"
)

// A byzantineTransport lets a simulated malicious member tamper with all outgoing raft messages. It
// is used by the command "raftdv-lab attack".
type byzantineTransport struct {
	*compat.Transport
	mu   sync.Mutex // guards the field below
	liar *byzantine.Member
}

// injectFaults makes the member Byzantine. It exits unless an attack is selected, so that the
// binary cannot be used by accident.
func injectFaults(t Transport, self types.ID) Transport {
	attack, err := byzantine.Find(os.Getenv(byzantine.Env))
	dv, ok := t.(*compat.Transport)
	if err != nil || !ok {
		fmt.Fprintf(os.Stderr, "this etcd-dv binary injects Byzantine faults and is only for raftdv-lab attack: "+
			"it requires the raftdv transport and %s: %v\n", byzantine.Env, err)
		os.Exit(2)
	}

	forge := func(b []byte) []byte {
		return bytes.ReplaceAll(b, []byte(byzantine.Original), []byte(byzantine.Forged))
	}
	l := &byzantineTransport{Transport: dv, liar: byzantine.New(attack, fabric.MemberID(self), forge)}
	auditor.NewByzantine = func(
		s *audit.Signer, other func(fabric.MemberID) *audit.Signer,
	) func(*audit.Input) audit.Output {
		l.liar.SetSigner(s, other)
		return l.step
	}

	// The member is honest until it receives the signal.
	begin := make(chan os.Signal, 1)
	signal.Notify(begin, syscall.SIGUSR1)
	go func() { // runs until the process exits
		<-begin
		l.mu.Lock()
		l.liar.Begin()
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
	l.Transport.Send(l.liar.Send(msgs))
}

func (l *byzantineTransport) step(in *audit.Input) audit.Output {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.liar.Step(in)
}
