package leases

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	etcderrors "go.etcd.io/etcd/server/v3/etcdserver/errors"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/raft/v3"
)

// startMixed returns a leader without confirmations, and the contexts of its probes, which nobody answers.
func startMixed() (*fakeLeader, *Lessor, <-chan []byte) {
	server := &fakeLeader{mixed: true, stuck: true}
	l := server.lessor()
	probes := make(chan []byte, 1000)
	l.ConnectNode(func(_ context.Context, request []byte) error {
		probes <- request
		return nil
	})
	return server, l, probes
}

func answerProbe(l *Lessor, request []byte) {
	l.TakeProbes(&raft.Ready{ReadStates: []raft.ReadState{{RequestCtx: request}}})
}

func TestLeaderWithoutConfirmationsRenewsOnlyWithinAnElectionTimeoutOfAProbe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, l, probes := startMixed()
		go func() { answerProbe(l, <-probes) }()
		began := time.Now()

		for range 100 {
			if _, err := l.Renew(1); err != nil {
				t.Fatalf("Renew() = %v after %v", err, time.Since(began))
			}
			time.Sleep(l.electionTimeout / 100)
		}
		if len(probes) != probesPerTimeout-1 {
			t.Errorf("%d further probes were made, want %d", len(probes), probesPerTimeout-1)
		}

		// The answers were on their way when the process was paused.
		time.Sleep(l.electionTimeout)
		for len(probes) > 0 {
			answerProbe(l, <-probes)
		}
		if _, err := l.Renew(1); !errors.Is(err, etcderrors.ErrLeaderChanged) {
			t.Errorf("Renew() = %v after a pause, want ErrLeaderChanged", err)
		}
	})
}

func TestProbeThatTheSuccessorAnsweredProvesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, l, probes := startMixed()
		l.contact.probe(t.Context(), 0)
		server.deposed = true
		answerProbe(l, <-probes)

		if _, err := l.Renew(1); !errors.Is(err, lease.ErrNotPrimary) || !l.contact.answered.IsZero() {
			t.Errorf("Renew() = %v with a contact at %v, want ErrNotPrimary and none", err, l.contact.answered)
		}
	})
}

func TestEtcdSeesOnlyItsOwnReadStates(t *testing.T) {
	_, l, probes := startMixed()
	l.contact.probe(t.Context(), 0)

	rd := &raft.Ready{ReadStates: []raft.ReadState{{Index: 1, RequestCtx: make([]byte, 8)}, {RequestCtx: <-probes}}}
	l.TakeProbes(rd)
	if len(rd.ReadStates) != 1 || rd.ReadStates[0].Index != 1 {
		t.Errorf("got %v, want only the first read state", rd.ReadStates)
	}
}
