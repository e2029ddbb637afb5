package demo

import (
	"errors"
	"testing"

	"github.com/raftdv/dv/raftdv/status"
)

func message(position, index uint64) status.TraceEntry {
	return status.TraceEntry{Kind: status.TraceMessage, View: 1, Position: position, Index: index}
}

func TestOnlyMessagesInAllTracesAreCommon(t *testing.T) {
	renumbered := message(2, 20)
	renumbered.Number = 99

	common, err := commonMessages([][]status.TraceEntry{
		{message(1, 10), message(2, 20), message(3, 30)},
		{message(1, 10), message(2, 20)},
		{{Kind: status.TraceMissed, Count: 1}, renumbered, message(3, 30)},
	})
	if err != nil || len(common) != 1 || common[0].Position != 2 {
		t.Errorf("commonMessages() = %+v, %v, want only the message at position 2", common, err)
	}
}

func TestTracesWithSwappedMessagesAreDetected(t *testing.T) {
	_, err := commonMessages([][]status.TraceEntry{
		{message(1, 10), message(2, 20), message(3, 30)},
		{message(1, 20), message(2, 10), message(3, 30)},
	})
	if !errors.Is(err, errDigestMismatch) {
		t.Errorf("commonMessages() = %v, want %v", err, errDigestMismatch)
	}
}

func TestTracesThatDoNotOverlapProveNothing(t *testing.T) {
	_, err := commonMessages([][]status.TraceEntry{{message(1, 10)}, {message(2, 20)}})
	if !errors.Is(err, errNoCommonMessage) {
		t.Errorf("commonMessages() = %v, want %v", err, errNoCommonMessage)
	}
}
