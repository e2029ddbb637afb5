//go:build e2e

package ordered

import (
	"testing"
)

// onEveryFabric runs test in real time on each real fabric.
func onEveryFabric(t *testing.T, test func(t *testing.T, fabricName string)) {
	for _, name := range fabrics() {
		t.Run(name, func(t *testing.T) { test(t, name) })
	}
}

func TestGroupDeliversInSameOrderEverywhereOnEveryFabric(t *testing.T) {
	onEveryFabric(t, testGroupDeliversInSameOrderEverywhere)
}

func TestGroupSurvivesMemberRestartOnEveryFabric(t *testing.T) {
	onEveryFabric(t, testGroupSurvivesMemberRestart)
}

func TestGroupDeliversLargeMessagesOnEveryFabric(t *testing.T) {
	onEveryFabric(t, testGroupDeliversLargeMessages)
}

func TestGroupEndsKeyAfterAllItsMessagesOnEveryFabric(t *testing.T) {
	onEveryFabric(t, testGroupEndsKeyAfterAllItsMessages)
}

func TestGroupContinuesWhileJoinerRestoresOnEveryFabric(t *testing.T) {
	onEveryFabric(t, testGroupContinuesWhileJoinerRestores)
}

func TestGroupCompletesEverySendAcrossRestartsOverUDP(t *testing.T) {
	testGroupCompletesEverySendAcrossRestarts(t, "udp")
}

func TestTotalRestartKeepsNewestStateOverUDP(t *testing.T) {
	testTotalRestartKeepsNewestState(t, "udp")
}
