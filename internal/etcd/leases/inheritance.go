package leases

import (
	"context"
	"net/http"

	"go.etcd.io/etcd/server/v3/lease"

	"github.com/raftdv/dv/internal/etcd/inherit"
)

// Inherit makes leases keep their remaining time through the changes of leader that stock etcd would not have
// had. It must follow Connect and precede the raft loop. The caller must connect the result to that loop and
// to the requests of peers. The result is nil if the wrapped lessor is not that of the patched server.
func (l *Lessor) Inherit(cfg inherit.Config) *inherit.Lessor {
	if patched, ok := l.Lessor.(inherit.Patched); ok {
		l.inheritance = inherit.New(patched, member{l}, cfg)
		l.Lessor = l.inheritance
	}
	return l.inheritance
}

// member implements inherit.Member.
type member struct{ *Lessor }

func (m member) Leads() bool   { return m.leads() }
func (m member) Follows() bool { return m.follows() }

func (m member) BeginsTerm() (previous inherit.Position, ok bool) {
	// etcd raises the applied index only after it has promoted the lessor.
	index := m.server.AppliedIndex()
	if index+1 != m.changes.firstOfTerm() {
		return inherit.Position{}, false
	}

	term, err := m.server.DVLog().Term(index)
	return inherit.Position{Term: term, Index: index}, err == nil
}

func (m member) Unapplied() (last inherit.Position, grants []lease.LeaseID, ok bool) {
	applied := m.server.AppliedIndex()
	last, grants = m.changes.grantsAfter(applied)

	// The changes of earlier terms may be untracked.
	return last, grants, applied >= m.changes.firstOfTerm()
}

// beginReport is [inherit.Lessor.BeginReport]. Without inheritance, every report is valid.
func (l *Lessor) beginReport(ctx context.Context, id int64) (valid func() bool) {
	if l.inheritance == nil {
		return func() bool { return true }
	}
	return l.inheritance.BeginReport(ctx, lease.LeaseID(id))
}

// A reportWriter replaces etcd's response to a forwarded request for a time to live with an error if it is not
// valid. The sender then repeats the request. etcd writes the response with a single call.
type reportWriter struct {
	http.ResponseWriter
	valid func() bool
}

func (w reportWriter) Write(response []byte) (int, error) {
	if !w.valid() {
		http.Error(w.ResponseWriter, lease.ErrNotPrimary.Error(), http.StatusServiceUnavailable)
		return 0, lease.ErrNotPrimary
	}
	return w.ResponseWriter.Write(response)
}
