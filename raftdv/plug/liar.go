//go:build liar

package plug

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
	"github.com/raftdv/dv/raftdv"
	"github.com/raftdv/dv/raftdv/claims"
	"github.com/raftdv/dv/raftdv/claims/liar"
	"github.com/raftdv/dv/raftdv/internal/audit"
)

// lying is a transport with a liar in front of it, for raftdv attack.
type lying struct {
	*raftdv.Transport
	mu   sync.Mutex // guards the field below
	liar *liar.Liar
}

// corrupt puts the liar in. The program is good for nothing else.
func corrupt(t Transport, self types.ID) Transport {
	attack, err := liar.Find(os.Getenv(liar.Env))
	dv, ok := t.(*raftdv.Transport)
	if err != nil || !ok {
		fmt.Fprintf(os.Stderr, "this etcd-dv has a liar inside, and is for raftdv attack alone: it needs the transport, and %s: %v\n", liar.Env, err)
		os.Exit(2)
	}
	l := &lying{Transport: dv, liar: liar.New(attack, fabric.MemberID(self), func(b []byte) []byte {
		return bytes.ReplaceAll(b, []byte(liar.True), []byte(liar.Fake))
	})}
	audit.Liar = func(s *claims.Signer, other func(fabric.MemberID) *claims.Signer) func(*claims.Input) claims.Output {
		l.liar.Sign(s, other)
		return l.step
	}
	begin := make(chan os.Signal, 1)
	signal.Notify(begin, syscall.SIGUSR1)
	go func() { // until the process ends
		<-begin
		l.mu.Lock()
		l.liar.Begin()
		l.mu.Unlock()
		for beat := time.Tick(liar.Beat); ; <-beat {
			l.Send(nil)
		}
	}()
	return l
}

func (l *lying) Send(msgs []*raftpb.Message) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.Transport.Send(l.liar.Send(msgs))
}

func (l *lying) step(in *claims.Input) claims.Output {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.liar.Step(in)
}
