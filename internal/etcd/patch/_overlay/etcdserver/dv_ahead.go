package etcdserver

import "go.etcd.io/raft/v3/raftpb"

// dvApplyAhead applies the writes that are committed while the raft loop saves the Ready of ap. It reports
// whether the server has applied entries that neither this Ready nor an earlier one has delivered. applyAll
// must then take no snapshot and compact no log.
func (s *EtcdServer) dvApplyAhead(ep *etcdProgress, ap *toApply) (isAhead bool) {
	isAhead = s.r.dv.AwaitSaved(ap.notifyc, ap.entries, dvApplyLoop{server: s, progress: ep})

	// AwaitSaved has received the raft loop's signal, for which applyAll is about to wait.
	ap.notifyc = make(chan struct{})
	close(ap.notifyc)
	return isAhead
}

// A dvApplyLoop implements dvhooks.ApplyLoop.
type dvApplyLoop struct {
	server   *EtcdServer
	progress *etcdProgress
}

func (l dvApplyLoop) Applied() uint64 { return l.progress.appliedi }

func (l dvApplyLoop) SnapshotDue() bool {
	s := l.server
	return s.shouldSnapshotToDisk(l.progress) || s.shouldSnapshotToMemory(l.progress) || len(s.r.msgSnapC) > 0
}

func (l dvApplyLoop) RaiseCommitted(index uint64) {
	l.server.setCommittedIndex(max(l.server.getCommittedIndex(), index))
}

func (l dvApplyLoop) Apply(entries []*raftpb.Entry) {
	l.server.applyEntries(l.progress, &toApply{entries: entries})
	l.server.applyWait.Trigger(l.progress.appliedi)
}
