package main

// smoke lists the tests of the smoke preset by suite. They are the ones most relevant to the
// transport, and take a few minutes in total.
var smoke = map[string][]string{
	"integration": {
		"TestTLSClusterOf3", "TestNetworkPartition5MembersLeaderInMinority",
		"TestNetworkPartition5MembersLeaderInMajority", "TestNetworkPartition4Members",
		"TestConcurrentRemoveMember", "TestAddMemberAfterClusterFullRotation",
		"TestPauseMember", "TestSnapshotAndRestartMember", "TestMoveLeader", "TestPeriodicCheckDetectsCorruption",
	},
	"e2e": {
		"TestNoErrorLogsDuringNormalOperations", "TestEtcdPeerLocalAddr", "TestEtcdPeerCNAuth", "TestEtcdPeerNameAuth",
		"TestEtcdPeerMultiCNAuth", "TestEtcdUnixPeers", "TestEtcdMultiPeer",
		"TestMemberReplace", "TestCtlV3MemberAddAsLearner", "TestCtlV3MemberUpdatePeerTLS",
		"TestCtlV3MoveLeaderScenarios", "TestMixVersionsSnapshotByAddingMember",
		"TestMixVersionsSnapshotByMockingPartition", "TestPeriodicCheckDetectsCorruption",
		"TestCompactHashCheckDetectCorruption", "TestRuntimeReconfigDecreaseClusterSize", "TestV3LearnerMetricApplyFromSnapshotTest",
		"TestTLSClusterOf5UsingV3Discovery_1endpoint",
	},
}
