package etcdhook

import (
	"context"
	"errors"

	"github.com/raftdv/dv/fabric/mesh"
	"github.com/raftdv/dv/internal/base/version"
	_ "github.com/raftdv/dv/internal/etcd/grpcenv" // for clients that keep a unary call's stream open
	"github.com/raftdv/dv/internal/etcd/process"
	"github.com/raftdv/dv/internal/etcd/retry"
)

// ErrNotPatched means that the program was built with etcd's own server, which calls no hooks and
// would ignore all settings.
var ErrNotPatched = errors.New(
	`this binary was built with etcd's untouched server, whose peer transport cannot be replaced:
build etcd-dv with make build, and a program that embeds etcd with
  go get -tool github.com/raftdv/dv/cmd/etcd-dv-patch
  go tool etcd-dv-patch
  go build -modfile=.build/go.mod`)

// Configure sets the settings of all servers in this process, in place of the environment. Call it
// from main, before the first server starts. It must not be called while a server runs.
//
// Configure fails and changes nothing if s is invalid, or if the program was built without the patch.
// The error then lists every problem, and in the second case wraps [ErrNotPatched].
func Configure(s Settings) error {
	err := s.Validate()
	if _, ok := version.PatchedServer(); !ok {
		err = errors.Join(ErrNotPatched, err)
	}
	if err != nil {
		return err
	}

	process.Configure(s.resolve())
	return nil
}

func init() {
	process.FromEnviron = func() (process.Settings, error) {
		s, err := FromEnviron()
		if err == nil {
			err = s.Validate()
		}
		return s.resolve(), err
	}
}

// resolve returns what the servers need to know of s.
func (s Settings) resolve() process.Settings {
	s = s.withDefaults()
	o := s.engineOptions()
	return process.Settings{
		Off:      s.Mode == ModeOff,
		Disabled: joinList(s.Disable),

		Engine: o,
		Network: mesh.Config{
			Fabrics:        s.Fabrics,
			ShmDir:         s.ShmDir,
			RDMA:           s.RDMA,
			ListenUDP:      s.ListenUDP,
			AdvertiseUDP:   s.AdvertiseUDP,
			Priority:       s.Priority,
			ControlTimeout: s.ControlTimeout,
			DisableRelays:  !o.Relays,
		},
		PeerListeners:        s.peerListeners,
		RequireFabric:        s.Mode == ModeRequire,
		SuspectAfter:         s.SuspectAfter,
		DropTransferRequests: s.dropTransferRequests,

		ApplyAhead:       s.Uses(ApplyAhead) && o.EarlyCommit,
		BatchRevocations: s.Uses(BatchRevocations),
		GRPCTuning:       s.Uses(GRPCTuning),
		LeaseInheritance: s.Uses(LeaseInheritance),
		RevisionIndex:    s.RevisionIndex == SwitchOn,
		WALZeroFill:      s.Uses(WALZeroFill),
	}
}

// Retryable returns a context that allows the server to retry a write that did not arrive by gRPC, if a change of
// leader loses it. The request must remain valid regardless of which member is the leader.
func Retryable(ctx context.Context) context.Context { return retry.Retryable(ctx) }
