package compat

import (
	"log/slog"
	"slices"
	"time"

	"go.uber.org/zap/zapcore"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/raftdv/dv/fabric"
)

// logInterval is the minimum time between repetitions of a rate-limited log message.
const logInterval = time.Second

// inactiveWarning is what rafthttp logs when it loses a peer.
const inactiveWarning = "peer became inactive (message send to peer failed)"

// memberField returns a log field with the ID of a member.
func memberField(key string, id types.ID) slog.Attr {
	return slog.String(key, fabric.MemberID(id).String())
}

// stopMessages lists what rafthttp logs when either of two members stops it for the other.
var stopMessages = []string{
	"stopping remote peer",
	"closed TCP streaming connection with remote peer",
	"stopped TCP streaming connection with remote peer",
	"stopped HTTP pipelining with remote peer",
	"lost TCP streaming connection with remote peer",
	inactiveWarning,
	"stopped stream reader with remote peer",
	"stopped remote peer",
	"removed remote peer",
}

// peerKeys lists the fields in which those messages name the peer.
var peerKeys = []string{"remote-peer-id", "removed-remote-peer-id", "peer-id"}

// A stopFilter drops the stopMessages about peers that do not need rafthttp. They would suggest that a
// healthy member has failed or has been removed.
type stopFilter struct {
	zapcore.Core
	fb *fallback
}

func (f stopFilter) Check(e zapcore.Entry, checked *zapcore.CheckedEntry) *zapcore.CheckedEntry {
	if slices.Contains(stopMessages, e.Message) {
		return checked.AddCore(e, f) // Only Write sees the fields.
	}
	return f.Core.Check(e, checked)
}

func (f stopFilter) Write(e zapcore.Entry, fields []zapcore.Field) error {
	for _, field := range fields {
		if !slices.Contains(peerKeys, field.Key) {
			continue
		}
		if id, err := types.IDFromString(field.String); err == nil && !f.fb.needs(id) {
			return nil
		}
	}

	f.Core.Check(e, nil).Write(fields...)
	return nil
}
