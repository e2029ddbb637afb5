package recovery

import (
	"fmt"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
)

// silent is the logger for etcd's code. It prints nothing, and turns the messages with which etcd would end the
// process into panics that include their cause. See catch.
var silent = zap.New(zapcore.NewNopCore(), zap.WithFatalHook(panicWithCause{}), zap.WithPanicHook(panicWithCause{}))

type panicWithCause struct{}

func (panicWithCause) OnWrite(entry *zapcore.CheckedEntry, fields []zapcore.Field) {
	for _, f := range fields {
		if f.Type == zapcore.ErrorType {
			panic(fmt.Sprintf("%s: %v", entry.Message, f.Interface))
		}
	}
	panic(entry.Message)
}
