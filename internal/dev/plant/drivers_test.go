package plant_test

import (
	"path/filepath"
	"testing"

	"github.com/raftdv/dv/internal/dev/plant"
)

// root is the root of the module, relative to this package.
const root = "../../.."

// A driverBug is a small mistake in a driver: the code that connects a pure state machine to goroutines, disks and
// the network. The simulators do not run that code, so a test of its own must catch each of these bugs.
type driverBug struct {
	name string
	file string // relative to root
	old  string
	new  string

	test    string // the untagged test that fails with the bug
	testDir string // the directory of that test, if it is not the directory of file
}

func (b driverBug) edit() plant.Edit {
	return plant.Edit{File: filepath.Join(root, b.file), Old: b.old, New: b.new}
}

// The search for the bugs is a long test. This test notices at once when the code has changed so that a bug can no
// longer be planted.
func TestDriverBugsMatchSource(t *testing.T) {
	for _, bug := range driverBugs {
		t.Run(bug.name, func(t *testing.T) { plant.Overlay(t, bug.edit()) })
	}
}

var driverBugs = []driverBug{
	{
		name: "an attempt is finished before raft has seen it",
		file: "internal/transport/step_attempts.go",
		old:  "err := st.stepAdmitted(ctx, p,",
		new:  "st.finishAttempts(attempts...)\n\terr := st.stepAdmitted(ctx, p,",
		test: "TestAttemptIsReportedAsDroppedOnlyAfterRaftHasSeenIt",
	},
	{
		name: "an attempt that raft has dropped is never retried",
		file: "internal/transport/step_attempts.go",
		old:  "\tst.finishAttempts(attempts...)\n",
		new:  "",
		test: "TestAttemptIsReportedAsDroppedOnlyAfterRaftHasSeenIt",
	},
	{
		name: "a read takes the answer to an earlier question",
		file: "internal/transport/read.go",
		old:  "if r.Question > a.Question {",
		new:  "if false {",
		test: "TestReadIgnoresTheAnswerToAnEarlierQuestion",
	},
	{
		name: "Fence does not wait",
		file: "internal/transport/confirm.go",
		old:  "time.After(wait)",
		new:  "time.After(0)",
		test: "TestFenceReturnsOnlyWhenTheOldLeaderIsNoLongerConfirmed",
	},
	{
		name: "a renewal at the successor is shortened",
		file: "internal/etcd/inherit/lessor.go",
		old:  "epoch := l.promise(id, fullTTL)",
		new:  "epoch := l.promise(id, noPromise)",
		test: "TestNothingIsInheritedThatThePreviousLeaderMayNotKnow",
	},
	{
		name: "a new lease inherits the expiry of a revoked one",
		file: "internal/etcd/inherit/lessor.go",
		old:  "l.Lookup(id) == nil",
		new:  "false",
		test: "TestNothingIsInheritedThatThePreviousLeaderMayNotKnow",
	},
	{
		name: "a reported time to live is shortened",
		file: "internal/etcd/inherit/lessor.go",
		old:  "l.promise(id, remainingTime)",
		new:  "l.promise(id, noPromise)",
		test: "TestReportedTimeIsNotShortenedByALateAnswer",
	},
	{
		name: "a demoted leader acknowledges a renewal",
		file: "internal/etcd/inherit/lessor.go",
		old:  "return l.epoch == epoch",
		new:  "return true",
		test: "TestRenewalAfterTheDemotionIsNotAcknowledged",
	},
	{
		name: "leases are inherited after move-leader",
		file: "internal/etcd/inherit/predecessor.go",
		old:  "case s.requested:",
		new:  "case false:",
		test: "TestTTLsRestartWhereStockEtcdRestartsThem",
	},
	{
		name: "an interruption counts against the leases",
		file: "internal/etcd/inherit/successor.go",
		old:  "now.Sub(interrupted) + margin",
		new:  "margin",
		test: "TestLeaseGainsOnlyTheLengthOfEachShortPause",
	},
	{
		name: "the previous leader answers before it knows its successor",
		file: "internal/etcd/inherit/predecessor.go",
		old:  "l.member.Follows()",
		new:  "true",
		test: "TestLeaseGainsTheTimeUntilThePreviousLeaderFollows",
	},
	{
		name: "a time to live that was read during a promotion is reported",
		file: "internal/etcd/leases/inheritance.go",
		old:  "l.inheritance == nil",
		new:  "true",
		test: "TestTimeToLiveIsReadAgainAfterAPromotion",
	},
	{
		name: "ConfirmLeader ignores fresh",
		file: "internal/transport/confirm.go",
		old:  "Confirm(now, since, fresh)",
		new:  "Confirm(now, since, false)",
		test: "TestFreshConfirmationIgnoresEarlierAssurances",
	},
	{
		name: "a proposal is retried after Lost",
		file: "internal/transport/propose.go",
		old:  "p.Lost()\n\t\treturn",
		new:  "p.Lost()",
		test: "TestDroppedProposalIsRetriedOnlyIfItsCallerAllowsIt",
	},
	{
		name: "MayRetry is ignored",
		file: "internal/transport/propose.go",
		old:  "!p.MayRetry(ctx)",
		new:  "false",
		test: "TestDroppedProposalIsRetriedOnlyIfItsCallerAllowsIt",
	},
	{
		name: "a failed write of the view state counts as saved",
		file: "internal/transport/datadir.go",
		old:  "if err == nil {\n\t\t\t\te.Saved(now)",
		new:  "if true {\n\t\t\t\te.Saved(now)",
		test: "TestViewChangeWaitsUntilAMajorityHasSavedItsVotes",
	},
	{
		name: "a rafthttp message counts for the current process",
		file: "internal/transport/rafthttp.go",
		old:  "(*engine.Engine).ReceiveUnidentified",
		new:  "(*engine.Engine).Receive",
		test: "TestMessageOverRafthttpFromRestartedPeerIsNotMistakenForDiskRollback",
	},
	{
		name: "a held change outlives the removal of its sender",
		file: "internal/transport/confchanges.go",
		old:  "if change.from != nil {",
		new:  "if false {",
		test: "TestHeldConfChangeIsAbandonedWhenItsSenderIsRemoved",
	},
	{
		name: "an unproven post may change the configuration",
		file: "internal/transport/rafthttp_auth.go",
		old:  "raftpb.MsgProp && !IsConfChange(m)",
		new:  "raftpb.MsgProp",
		test: "TestWritesThatWereQueuedBeforeHandshakeAreAccepted",
	},
	{
		name: "a forged From on a stream reaches raft",
		file: "internal/transport/rafthttp.go",
		old:  "fb.refuseOnStream(from, m, err)\n\t\treturn nil",
		new:  "fb.refuseOnStream(from, m, err)",
		test: "TestRafthttpStreamCarriesNoMessageInAnotherMembersName",
	},
	{
		name: "a resent proposal is not deduplicated",
		file: "internal/transport/receive.go",
		old:  "!r.stepper.isNewProposal(p.member, &h)",
		new:  "false",
		test: "TestRelayedCopyOfProposalIsDropped",
	},
	{
		name: "a follower acknowledges before it has stored",
		file: "raftdv/ready.go",
		old:  "leads := n.leader.Load().self",
		new:  "leads := true",
		test: "TestEntryIsNotCommittedWhileOnlyOneMemberHasStoredIt",
	},
	{
		name: "a snapshot is acknowledged before it is stored",
		file: "raftdv/ready.go",
		old:  "rd.MustSync || !raft.IsEmptySnap(rd.Snapshot)",
		new:  "rd.MustSync",
		test: "TestSnapshotIsAcknowledgedOnlyAfterItIsStored",
	},
	{
		name: "a vote is sent before it is stored",
		file: "raftdv/ready.go",
		old:  "writes := rd.MustSync ||",
		new:  "writes := len(rd.Entries) > 0 ||",
		test: "TestVoteIsSentOnlyAfterItIsStored",
	},
	{
		name: "a leader's entries count as stored before they are",
		file: "raftdv/ready.go",
		old:  "if !writes {\n",
		new:  "if !writes || leads {\n",
		test: "TestEntryIsNotCommittedWhileOnlyOneMemberHasStoredIt",
	},
	{
		name: "a read does not wait for its index",
		file: "raftdv/read.go",
		old:  "n.reached.Wait(index)",
		new:  "n.reached.Wait(min(index, 1))",
		test: "TestReadAtLaggingFollowerCoversEarlierWrites",
	},
	{
		name: "a restarted node reuses read IDs",
		file: "raftdv/read.go",
		old:  "rand.Uint64()",
		new:  "rand.Uint64N(1)",
		test: "TestReadIgnoresTheAnswerToAnEarlierProcess",
	},
	{
		name: "a sole voter reads at an old commit index",
		file: "raftdv/ready.go",
		old:  "\tn.raiseReadIndexes(rd)\n",
		new:  "",
		test: "TestRestartedSoleVoterDoesNotAnswerReadWithOldCommitIndex",
	},
	{
		name: "a failed read is answered",
		file: "raftdv/read.go",
		old:  "r.pending--\n\t\treturn",
		new:  "r.pending--",
		test: "TestReadThatTimesOutIsNotAnswered",
	},
	{
		name: "Advance counts for a batch that was not received",
		file: "raftdv/multiraft/host.go",
		old:  "h.outstanding && len(h.readyC) == 0",
		new:  "h.outstanding",
		test: "TestHostFailsUnlessAdvanceFollowsReceivedBatch",
	},
	{
		name: "messages leave before Advance",
		file: "raftdv/multiraft/loop.go",
		old:  "\t\th.deliver(rds)\n",
		new:  "\t\th.deliver(rds)\n\t\tdefer h.core.Advance(now)\n",
		test: "TestEntryIsAcknowledgedOnlyAfterAdvance",
	},
	{
		name: "a lost frame counts as acknowledged",
		file: "raftdv/multiraft/network.go",
		old:  "number, s.Acked())",
		new:  "number, true)",
		test: "TestLoopLearnsWhetherAFrameWasAcknowledgedOrLost",
	},
	{
		name: "ReadIndex keeps the buffer of its caller",
		file: "raftdv/multiraft/host.go",
		old:  "slices.Clone(rctx), until",
		new:  "slices.Clip(rctx), until",
		test: "TestReadIndexDoesNotKeepTheCallersBuffer",
	},
	{
		name: "a vote that was not written counts as saved",
		file: "ordered/writers.go",
		old:  "\"retry_in\", saveRetry)\n\t\treturn",
		new:  "\"retry_in\", saveRetry)",
		test: "TestGroupInstallsNoViewUntilAMajorityHasSavedItsVotes",
	},
	{
		name: "a failed write of the log counts as synced",
		file: "ordered/writers.go",
		old:  "logWritten(err)",
		new:  "logWritten(nil); _ = err",
		test: "TestGroupStopsWithoutDeliveringAMessageThatItFailedToStore",
	},
	{
		name: "a row may name another owner",
		file: "ordered/handler.go",
		old:  "\trow.Owner = from\n",
		new:  "",
		test: "TestGroupTakesTheOwnerOfARowFromItsLink",
	},
	{
		name: "frames of a stranger are delivered",
		file: "ordered/run.go",
		old:  "if g.service.membership.isStranger(in.from) {",
		new:  "if false {",
		test: "TestGroupDeliversNoDirectMessageFromAnotherGroup",
	},
	{
		name: "all processes have the same nonce",
		file: "barrier/barrier.go",
		old:  "rand.Uint64() | 1",
		new:  "rand.Uint64N(1) | 1",
		test: "TestNextRunDoesNotCountAPartyOfTheEarlierRun",
	},
	{
		name: "a row that the port refused is not published again",
		file: "barrier/barrier.go",
		old:  "\trow.Sections = sections\n",
		new:  "\trow.Sections = sections\n\tb.row = row\n",
		test: "TestArrivalThatThePortRefusedCanBeRepeated",
	},
	{
		name: "a party arrives after Close",
		file: "barrier/barrier.go",
		old:  "if open {",
		new:  "if true {",
		test: "TestArrivalThatCloseRefusesDoesNotCount",
	},
	{
		name: "a leader's own proposal is retried",
		file: "internal/etcd/retry/retry.go",
		old:  "if retryable && tr.RetriesEnabled() {",
		new:  "if retryable || tr.RetriesEnabled() {",
		test: "TestServerInitiatedProposalsAreNotRetried",
	},
	{
		name: "the release of a lock is retried for ever",
		file: "internal/etcd/retry/retry.go",
		old:  "time.Since(began) < maxCleanupRetry",
		new:  "time.Since(began) >= 0",
		test: "TestKeyOfACanceledLockIsNotDeletedMuchLater",
	},
	{
		name: "the promotion of a voter succeeds",
		file: "internal/etcd/forward/forward.go",
		old:  "wasVoter ||",
		new:  "(wasVoter && false) ||",
		test: "TestLearnerPromotionInterruptedByLeaderChangeReportsActualOutcome",
	},
	{
		name: "a deposed leader counts as confirmed by a read",
		file: "internal/etcd/leases/lessor.go",
		old:  "case err == nil && l.leads():",
		new:  "case err == nil:",
		test: "TestReadThatTheSuccessorAnsweredDoesNotConfirmARenewal",
	},
	{
		name: "keys are listed without a fresh confirmation",
		file: "internal/etcd/leases/lessor.go",
		old:  "l.awaitLeadership(ctx, r.GetKeys())",
		new:  "l.awaitLeadership(ctx, false)",
		test: "TestLeaderWithoutMajorityRejectsLeaseRequests",
	},
	{
		name: "a batch renews a lease that is being revoked",
		file: "internal/etcd/leases/batch.go",
		old:  "if change.index > l.server.AppliedIndex() {",
		new:  "if false {",
		test: "TestBatchAcknowledgesOnlyRenewalsThatNeedNotWait",
	},
	{
		name: "a configuration change is not fenced",
		file: "internal/etcd/leases/changes.go",
		old:  "EntryNormal {\n\t\t\tfenced = e.GetTerm()\n",
		new:  "EntryNormal {\n",
		test: "TestOnlyLeaseAndConfigurationChangesWaitForOldLeaderToExpire",
	},
	{
		name: "a new leader renews before it has applied earlier terms",
		file: "internal/etcd/leases/lessor.go",
		old:  "l.server.AppliedIndex() < l.changes.firstOfTerm()",
		new:  "false",
		test: "TestLeaderRenewsNothingBeforeItHasAppliedFirstEntryOfItsTerm",
	},
	{
		name: "an old batch is acknowledged",
		file: "internal/etcd/leases/batch.go",
		old:  "if !time.Now().After(deadline) {\n\t\t\treturn renewed",
		new:  "if true {\n\t\t\treturn renewed",
		test: "TestBatchAcknowledgesOnlyRenewalsThatNeedNotWait",
	},
	{
		name: "a replaced entry is not compared",
		file: "internal/etcd/proposal/ledger.go",
		old:  "e.GetTerm() <= l.startTerm && e.GetIndex()",
		new:  "e.GetIndex()",
		test: "TestLedgerFindsOnlyEntriesWithSameIDAndOtherContent",
	},
	{
		name: "a late FIFO frame is delivered",
		file: "internal/network/fifo.go",
		old:  "if trailer.number <= *last {",
		new:  "if false {",
		test: "TestFIFOFrameWaitsForAcknowledgedFramesOfFormerFabric",
	},
	{
		name:    "the dialer's certificate is not checked",
		file:    "internal/network/bootstrap/serve.go",
		old:     "l.cfg.verify(from, r.TLS); err != nil",
		new:     "l.cfg.verify(from, r.TLS); err != nil && false",
		test:    "TestVerifyRefusesAnotherMembersCertificateAtBothEnds",
		testDir: "internal/network",
	},
	{
		name: "a proof counts for another stream",
		file: "internal/network/bootstrap/authenticate.go",
		old:  "if !proven || !current {",
		new:  "if !proven || !current && p.out == nil {",
		test: "TestBulkConnectionNeedsProofForCurrentControlStream",
	},
	{
		name: "a stream without a proof is authenticated",
		file: "internal/network/bootstrap/serve.go",
		old:  "authenticated: proven,",
		new:  "authenticated: true,",
		test: "TestForgedTokenIsDiscardedAtItsFirstRejection",
	},
}
