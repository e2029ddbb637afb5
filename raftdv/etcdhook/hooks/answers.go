package hooks

import (
	"context"
	"math"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/raftdv/dv/internal/base/chans"
)

// Answer is called by the apply loop for a request of this member, whose entry with the given index it has applied.
// It calls answer once a leader has committed that entry, so that a surviving leader has every acknowledged write.
// answer must not block.
func (m *Member) Answer(index uint64, answer func()) {
	if m.isZero() {
		answer()
		return
	}
	m.transport.Answer(index, answer)
}

// errBackupIncomplete has a code on which clientv3 does not repeat the call.
var errBackupIncomplete = status.Error(codes.FailedPrecondition, "raftdv: the snapshot could lack acknowledged writes, "+
	"because --dv-early-answers is on and this member cannot commit the end of its log: ask another member, or if a "+
	"majority is lost for good, take the snapshot from a copy that is started with etcd-dv --force-new-cluster")

// AwaitBackup is called before the server takes a snapshot for a client. It returns the error for that client if
// the snapshot could lack writes that followers have acknowledged by early answers.
func (m *Member) AwaitBackup(ctx context.Context) error {
	if m.isZero() || !m.transport.Config.EarlyAnswers {
		m.AwaitFloor(ctx)
		return nil
	}

	// The floor is not enough, because a leader forgets it when it hears of a later term.
	ctx, cancel := context.WithTimeout(ctx, m.cfg.ReqTimeout())
	defer cancel()
	if !awaitLog(ctx, m.server) {
		return errBackupIncomplete
	}
	return nil
}

// awaitLog reports whether s applies the entries that are in its log now, or loses them to a new leader, before ctx
// is done.
func awaitLog(ctx context.Context, s Server) bool {
	end := uint64(math.MaxUint64)
	for {
		last, _ := s.DVLog().LastIndex() // MemoryStorage returns no error here.
		end = min(end, last)

		applied := s.AppliedIndex()
		if applied >= end {
			return true
		}
		if !chans.Await(ctx, s.ApplyWait(applied+1)) {
			return false
		}
	}
}
