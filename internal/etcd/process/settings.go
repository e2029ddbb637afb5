package process

import (
	"sync/atomic"
	"time"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/core/engine"
)

// Settings are the result of valid etcdhook.Settings, which documents them.
type Settings struct {
	// Off disables all hooks.
	Off bool
	// Disabled lists the features that are turned off, for the log.
	Disabled string

	Engine               engine.Options
	Network              mesh.Config
	PeerListeners        []string
	RequireFabric        bool
	SuspectAfter         time.Duration
	DropTransferRequests bool

	// These are the features of etcd's server.
	ApplyAhead       bool
	BatchRevocations bool
	GRPCTuning       bool
	LeaseInheritance bool
	RevisionIndex    bool
	WALZeroFill      bool
}

// FromEnviron returns the settings that apply unless [Configure] was called. With an error, it returns those that it
// has understood. Package etcdhook sets it during its initialization.
var FromEnviron func() (Settings, error)

var (
	configured atomic.Pointer[Settings]
	// enabled caches the result of Enabled, which the server calls for every request.
	enabled atomic.Pointer[bool]
)

// Configure replaces the settings from the environment by s.
func Configure(s Settings) {
	configured.Store(&s)
	enabled.Store(new(!s.Off))
}

// Reset undoes Configure, for tests.
func Reset() {
	configured.Store(nil)
	enabled.Store(nil)
}

// Current returns the settings in force. It may parse the environment, so it is for the creation of a component, and not
// for each request. Only the creation of the transport needs to report the error, because the server then fails.
func Current() (Settings, error) {
	if s := configured.Load(); s != nil {
		return *s, nil
	}
	return FromEnviron()
}

// Enabled reports whether the hooks are active. Without a call of Configure, the first call reads the environment.
func Enabled() bool {
	if on := enabled.Load(); on != nil {
		return *on
	}

	// A concurrent call of Configure takes precedence.
	s, _ := Current()
	enabled.CompareAndSwap(nil, new(!s.Off))
	return *enabled.Load()
}
