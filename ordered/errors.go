package ordered

import (
	"fmt"

	"github.com/raftdv/dv/internal/order/endpoint"
)

var (
	// ErrWindowFull is returned if too many messages are in flight or waiting to be received. Retry
	// after messages have been delivered.
	ErrWindowFull = endpoint.ErrWindowFull
	// ErrClass is returned if the method does not support the requested delivery class.
	ErrClass = endpoint.ErrClass
	// ErrSettings is wrapped by all configuration errors.
	ErrSettings = endpoint.ErrSettings
)

// settingErrors collects the faults of a configuration.
type settingErrors []error

// add appends an error that wraps ErrSettings.
func (e *settingErrors) add(format string, args ...any) {
	*e = append(*e, fmt.Errorf("%w: %s", ErrSettings, fmt.Sprintf(format, args...)))
}
