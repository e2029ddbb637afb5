package engine

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/election"
	"github.com/raftdv/dv/internal/core/health"
	"github.com/raftdv/dv/internal/core/placement"
	"github.com/raftdv/dv/internal/network/reach"
	"github.com/raftdv/dv/internal/order/endpoint"
)

// Config holds the settings of an Engine. A zero value disables the feature unless a default is
// stated.
type Config struct {
	Self        fabric.MemberID
	Incarnation uint64
	// Ports lists this member's ports in order of preference. One of them must be the stream port.
	Ports []reach.Fabric
	// BulkPort, unless it is 0, is the number of one more port, which is for large messages and is never a route
	// (bulk_port.go). It has the stream port's MaxFrame. The caller must call BulkLink and LostOnBulk.
	BulkPort int
	// Rafthttp is true if raft messages can fall back to etcd's own HTTP transport when no port
	// reaches a peer. That transport carries only raft messages, and no rows.
	Rafthttp bool
	// Elections configures the arbiter. If it is nil, raft runs its elections unassisted.
	Elections *election.Config
	// Links enables the table of which members can reach each other directly. It is required for
	// relaying traffic through other members.
	Links *reach.LinkConfig
	// Ordered enables ordered delivery (order.go). The caller must call BeginViews and SetVoters. Until
	// then, messages bypass the order.
	Ordered bool
	// Order holds the settings of views and ordered delivery, except for the list of members, the
	// window and the rule of turns, which the engine sets.
	Order endpoint.Config
	// WarmUp is the period after a member's start during which failure detection is more tolerant,
	// and sets election.Config.WarmUp. Members that start together are busy, and have not yet
	// measured the delays from which failure detection derives its timeouts.
	WarmUp time.Duration
	// RollbackDetection enables the detection of disk rollbacks (rollback.go). The caller must call Position
	// and Stored.
	RollbackDetection bool
	// RaftTimeout is raft's election timeout. It is required by RollbackDetection, QuorumReads, EarlyCommit
	// and Confirm.
	RaftTimeout time.Duration
	// QuorumReads makes this member ask a majority for the index of its clients' reads (quorum_reads.go).
	// With Strict, it only answers the questions of its peers. The caller must call Stored and Configured.
	QuorumReads bool
	// EarlyCommit lets followers determine on their own which entries are committed
	// (early_commit.go). The caller must call Stored and Configured, and must delay responses that
	// have to be current until the index that Reads.Floor returns is applied.
	EarlyCommit bool
	// EarlyAnswers leaves early commits out of Output.Unannounced if the leader has this setting too.
	EarlyAnswers bool
	// MayCommitEarly, if not nil, reports whether followers may commit an entry before the leader does. The
	// leader offers neither an entry for which it is false, nor any later one, until it has committed that entry.
	MayCommitEarly func(*raftpb.Entry) bool
	// Confirm makes this member take part in confirmations of the leader (leader_confirmation.go). The caller
	// must call Stored, Configured and Fence.
	Confirm bool
	// ProposalID returns the ID of an entry, or 0 if it has none. If it is set, a proposal can be
	// restricted to one term and retried when it is lost (write_retry.go), and the caller must call
	// Retries.Ready and Retries.Stepped.
	ProposalID func(*raftpb.Entry) uint64
	// Abandoned, if not nil, reports whether the request for a forwarded entry has ended, so that the entry must
	// not be resent (proposal_resend.go). It must be nil with OrderProposals.
	Abandoned func(*raftpb.Entry) bool
	// OrderProposals keeps the order of each member's proposals (proposal_order.go). All members must agree
	// on it, and none may use Rafthttp. The caller must call Proposals.Sequence. With ProposalID, it may
	// pass to Propose only what Queue.Next has returned.
	OrderProposals bool
	// MaxRetryBytes, if not zero, limits the data of the open attempts, and that of the calls in the Queue. While
	// either exceeds it, a leader's Queue.Admit refuses, and any other member's gives up retrying the open attempts.
	MaxRetryBytes uint64
	// Fallback takes the place of Rafthttp with OrderProposals. The caller has another way to send the frames
	// without a carrier, and passes what arrives that way to ReceiveFallback. Such a frame is never an
	// attempt or a numbered proposal.
	Fallback bool
	// DropTransferRequests keeps the peers' requests for a leadership transfer from raft.
	DropTransferRequests bool
	// Audit makes members sign statements about their actions and check those of their peers
	// (audit.go). The caller must call Stored, Configured, Audit.Frame and Audited.
	Audit bool
	// Strict makes this member accept only entries that their leader has signed (strict.go). It requires
	// Audit, and an auditor with audit.Config.Strict.
	Strict bool
	// SignEntries, if not nil, signs the entries for followers in strict mode. See audit.Signer.SignEntries.
	SignEntries func(term uint64, entries []*raftpb.Entry) []byte
	// DataCheck makes members compare the digests of their state machines (data.go). The caller must call
	// Configured and DataCheck.Update.
	DataCheck bool
	// Health, if not nil, makes this member judge and publish its health (health.go). The caller must call
	// Configured and Health.Update.
	Health *health.Config
	// Placement, if not nil, makes a leader hand over to a voter that is clearly better (placement.go). It requires
	// Elections and ProposalID. The caller must call Stored and Sample, and tell Transfers of the program's requests.
	Placement *placement.Config
	// IdleAfter is how long the short heartbeat interval is kept after the last sign of a failure,
	// once the warm-up period is over. The default is 1s.
	IdleAfter time.Duration
}

// Features lists the optional features that a peer's transport supports.
type Features struct {
	// Native means that the peer runs this transport, and not stock etcd or plain raft. It therefore reads the
	// election section of this member's row, and deduplicates resent proposals (proposal_resend.go).
	Native bool
	// Rows means that the peer accepts raft's acks as part of that row. Only experiments unset it at a native peer.
	Rows bool
	// QuorumReads means that the peer has enabled Config.QuorumReads.
	QuorumReads bool
	// EarlyCommit means that the peer has enabled Config.EarlyCommit.
	EarlyCommit bool
	// EarlyAnswers means that the peer has enabled Config.EarlyAnswers.
	EarlyAnswers bool
	// Confirms means that the peer has enabled Config.Confirm.
	Confirms bool
	// Attempts means that the peer accepts attempts (write_retry.go).
	Attempts bool
	// Rollback means that the peer remembers the log positions of other members (rollback.go).
	Rollback bool
	// Audit means that the peer signs statements about its actions (audit.go).
	Audit bool
	// Strict means that the peer has enabled Config.Strict, and SignsEntries that it has a certified key
	// and Config.SignEntries.
	Strict       bool
	SignsEntries bool
	// Ordered means that the peer has ordered delivery enabled (order.go).
	Ordered bool
}

// fallbackAfter returns the value for reach.Config.FallbackAfter. Both the leader and its follower must have left a
// silent route within one election timeout.
func (c *Config) fallbackAfter() time.Duration {
	// rafthttp connects to the same URL as the stream, so it cannot replace a stream that has fallen silent.
	usesStream := slices.ContainsFunc(c.Ports, func(f reach.Fabric) bool { return f.Stream && !f.Unlisted })
	if c.Fallback || (c.Rafthttp && !usesStream) {
		return c.RaftTimeout / 4
	}
	return 0
}
