package barrier

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/raftdv/dv/fabric"
)

// MaxMembers bounds the members of a configuration: the masks and lists of a row have no more room.
const MaxMembers = 32

// Instance is one continuous membership of a member. A member that restarts, or that a view left
// out, comes back as another instance; views consist of instances.
type Instance struct {
	Member fabric.MemberID
	// Incarnation is its process's, and is never used again.
	Incarnation uint64
	// Generation counts the instances of one process, from 1.
	Generation uint32
}

// String returns member/incarnation.generation.
func (i Instance) String() string {
	return fmt.Sprintf("%v/%x.%d", i.Member, i.Incarnation, i.Generation)
}

// newer reports whether i came after o; both are of one member.
func (i Instance) newer(o Instance) bool {
	return i.Incarnation > o.Incarnation || i.Incarnation == o.Incarnation && i.Generation > o.Generation
}

// Config says who votes on the next view.
type Config struct {
	// Epoch rises with each change, and is the same at all members for the same configuration.
	Epoch uint64
	// Voters are the voters of the configuration in force, or the incoming half of a joint one.
	// Outgoing are the voters of a joint configuration's other half.
	Voters, Outgoing []fabric.MemberID
	// Learners do not vote, and are in no view.
	Learners []fabric.MemberID
}

// ids is the sorted union of all; masks in rows are over it.
func (c *Config) ids() []fabric.MemberID {
	ids := slices.Concat(c.Voters, c.Outgoing, c.Learners)
	slices.Sort(ids)
	return slices.Compact(ids)
}

func (c *Config) isVoter(id fabric.MemberID) bool {
	return slices.Contains(c.Voters, id) || slices.Contains(c.Outgoing, id)
}

// majority reports whether in holds for a majority of the voters, in a joint configuration for a
// majority of each half.
func (c *Config) majority(in func(fabric.MemberID) bool) bool {
	half := func(ids []fabric.MemberID) bool {
		n := 0
		for _, id := range ids {
			if in(id) {
				n++
			}
		}
		return 2*n > len(ids)
	}
	return half(c.Voters) && (len(c.Outgoing) == 0 || half(c.Outgoing))
}

// sorted is a copy with sorted ids, each once.
func (c *Config) sorted() Config {
	set := func(ids []fabric.MemberID) []fabric.MemberID {
		ids = slices.Clone(ids)
		slices.Sort(ids)
		return slices.Compact(ids)
	}
	return Config{c.Epoch, set(c.Voters), set(c.Outgoing), set(c.Learners)}
}

// Errors of configurations and views.
var (
	// ErrConfig: the configuration has no voters, too many members, or member 0.
	ErrConfig = errors.New("barrier: bad configuration")
	// ErrView: the view is malformed, or cannot have been decided.
	ErrView = errors.New("barrier: malformed view")
)

func (c *Config) validate() error {
	if len(c.Voters) == 0 {
		return fmt.Errorf("%w: epoch %d has no voters", ErrConfig, c.Epoch)
	}
	if n := len(c.ids()); n > MaxMembers {
		return fmt.Errorf("%w: %d members, at most %d", ErrConfig, n, MaxMembers)
	}
	if slices.Contains(c.ids(), 0) {
		return fmt.Errorf("%w: member id 0", ErrConfig)
	}
	return nil
}

// ViewID names a view: origin, number, and hash of the view's encoding. Rows of different views are
// never combined.
type ViewID struct{ Origin, Number, Hash uint64 }

// String returns origin.number-hash, with the first 8 digits of the hash.
func (v ViewID) String() string { return fmt.Sprintf("%d.%d-%08x", v.Origin, v.Number, v.Hash>>32) }

// Replaces reports whether v, a decided view, is newer than o: whoever is in o moves on to v. Views
// of one origin are ordered by their numbers; those of a newer origin replace all older ones.
func (v ViewID) Replaces(o ViewID) bool {
	return v.Number > 0 && (o.Number == 0 || v.Origin > o.Origin || v.Origin == o.Origin && v.Number > o.Number)
}

// Follows reports whether v is the direct successor of o: of the same origin, with the next number.
func (v ViewID) Follows(o ViewID) bool { return v.Origin == o.Origin && v.Number == o.Number+1 }

// View is a numbered set of instances. It ends the view before it: all instances that are members
// of both deliver exactly the agreed frames up to Cuts in the earlier one.
type View struct {
	// Origin is the epoch of the configuration that decided the first view of this sequence. All
	// later views inherit it; a view 0 has its own epoch.
	Origin uint64
	Number uint64
	// PreviousHash is the hash of the view before.
	PreviousHash uint64
	Config       Config
	// Members are sorted by member id. Each is a voter of Config, and they are a majority of its
	// voters. View 0, the one before the first, has none.
	Members []Instance
	// Since says for each of Members the number of the view in which the instance joined. Those
	// with the lowest number know the most. One that equals Number is new, and knows nothing that
	// was delivered before.
	Since []uint64
	// Cuts says, for each member of the view before, how many of its agreed frames belong to that
	// view.
	Cuts []uint64
	// Floor is a lower bound: all stamps of this view are above it, and no stamp of the view before
	// is.
	Floor fabric.Timestamp
}

// ID names the view.
func (v *View) ID() ViewID { return ViewID{v.Origin, v.Number, v.hash()} }

// initialView is view 0: a configuration without members.
func initialView(c Config) *View { return &View{Origin: c.Epoch, Config: c} }

// rankOf is the index in Members of a member, whatever its instance.
func (v *View) rankOf(id fabric.MemberID) (int, bool) {
	return slices.BinarySearchFunc(v.Members, id, func(m Instance, id fabric.MemberID) int { return cmp.Compare(m.Member, id) })
}

// contains reports whether this very instance belongs to the view.
func (v *View) contains(m Instance) bool {
	k, ok := v.rankOf(m.Member)
	return ok && v.Members[k] == m
}

func maxTimestamp(a, b fabric.Timestamp) fabric.Timestamp {
	if a.Before(b) {
		return b
	}
	return a
}
