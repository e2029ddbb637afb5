package etcdserver

// DVHandOver transfers leadership if this member leads.
func (s *EtcdServer) DVHandOver() error {
	return s.r.dv.HandOver(s.ctx, s.cluster.VotingMemberIDs, s.TryTransferLeadershipOnShutdown)
}
