package timeline

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// A Target selects members or links. A group of members is written as roles and names that are joined
// by "+", such as "leader+m3". The links from one group to another are written "A->B", and those in both
// directions "A<->B". The members are named m1, m2 and so on.
type Target string

// These are the roles. They are resolved each time that a fault begins.
const (
	Leader         = "leader"
	Follower       = "follower"        // a running follower, and the same one as long as possible
	OtherFollower  = "other-follower"  // the follower that comes next
	Followers      = "followers"       // all members but the leader
	Minority       = "minority"        // as many followers as the cluster can lose
	LeaderMinority = "leader-minority" // as many members, including the leader
	Majority       = "majority"        // the smallest majority, including the leader
	All            = "all"             // all members
	Each           = "each"            // another member at each repetition, and the first leader last
	FirstLeader    = "first-leader"    // the leader at the start of the timeline
	FirstFollower  = "first-follower"  // the follower at the start of the timeline
	Nominee        = "nominee"         // the next member that reaches Step.Phase of an election
)

var roles = []string{
	Leader, Follower, OtherFollower, Followers, Minority, LeaderMinority, Majority, All, Each, FirstLeader,
	FirstFollower, Nominee,
}

// A Link is one direction of the connection between two members.
type Link struct{ From, To int }

// MemberName returns the name by which a target refers to a member.
func MemberName(member int) string { return "m" + strconv.Itoa(member+1) }

// memberNumber is the inverse of MemberName.
func memberNumber(name string) (member int, ok bool) {
	n, err := strconv.Atoi(strings.TrimPrefix(name, "m"))
	if err != nil || n < 1 {
		return 0, false
	}
	return n - 1, MemberName(n-1) == name
}

// ParseMember returns the number of the named member in a cluster of the given size.
func ParseMember(name string, members int) (int, error) {
	member, ok := memberNumber(name)
	if !ok || member >= members {
		return NoMember, fmt.Errorf("the cluster has no member %q: use m1 to m%d", name, members)
	}
	return member, nil
}

// CheckFirstLeader returns an error unless the name is empty, or that of a member.
func CheckFirstLeader(name string, members int) error {
	if name == "" {
		return nil
	}
	if _, err := ParseMember(name, members); err != nil {
		return fmt.Errorf("invalid first leader: %w", err)
	}
	return nil
}

// groupName returns the target that selects the members, such as "m1+m2".
func groupName(members []int) string {
	var names []string
	for _, member := range members {
		names = append(names, MemberName(member))
	}
	return strings.Join(names, "+")
}

// A selection is a parsed Target.
type selection struct {
	from []string
	to   []string // nil if the target selects members
	both bool     // the links in both directions are selected
}

func (t Target) parse() selection {
	from, to, isLink := strings.Cut(string(t), "->")
	if !isLink {
		return selection{from: parseGroup(from)}
	}

	from, both := strings.CutSuffix(from, "<")
	return selection{from: parseGroup(from), to: parseGroup(to), both: both}
}

func parseGroup(text string) []string {
	words := strings.Split(text, "+")
	for i, word := range words {
		words[i] = strings.TrimSpace(word)
	}
	return words
}

func (t Target) words() []string {
	s := t.parse()
	return slices.Concat(s.from, s.to)
}

// HasNominee reports whether the target refers to the nominee.
func (t Target) HasNominee() bool { return slices.Contains(t.words(), Nominee) }

// IsFixed reports whether the target selects the same members in every run.
func (t Target) IsFixed() bool {
	varies := func(word string) bool { return word != All && slices.Contains(roles, word) }
	return !slices.ContainsFunc(t.words(), varies)
}

// validate checks the target for a cluster of the given size.
func (t Target) validate(members int) error {
	for _, word := range t.words() {
		member, isName := memberNumber(word)
		switch {
		case isName && member >= members:
			return fmt.Errorf("the cluster has no member %s: use m1 to m%d", word, members)
		case !isName && !slices.Contains(roles, word):
			return fmt.Errorf("unknown target %q: use %s, a member like m1, a group like leader+m2, "+
				"or links like leader->follower and m1<->m2", word, strings.Join(roles, ", "))
		case t.HasNominee() && needsLeader(word):
			return errors.New("there is no leader during an election: " +
				"combine the nominee with all, first-leader, first-follower or a member like m1")
		}
	}
	return nil
}

// needsLeader reports whether the role is defined only while the cluster has a leader.
func needsLeader(role string) bool {
	return slices.Contains([]string{Leader, Follower, OtherFollower, Followers, Minority, LeaderMinority, Majority}, role)
}

// A roster assigns the roles at one moment.
type roster struct {
	order     []int // all members: the first follower comes first, and the first leader last
	leader    int   // NoMember if there is none
	followers []int // the other members, with those that run before those that do not
	nominee   int
	turn      int // the number of earlier repetitions of the step
}

// ranked returns all members, with the leader first.
func (r *roster) ranked() []int {
	if r.leader == NoMember {
		return r.order
	}
	return append([]int{r.leader}, r.followers...)
}

// group returns the sorted members that the words select, or nil if a role is vacant.
func (r *roster) group(words []string) []int {
	var all []int
	for _, word := range words {
		members := r.members(word)
		if len(members) == 0 {
			return nil
		}
		all = append(all, members...)
	}

	slices.Sort(all)
	return slices.Compact(all)
}

func (r *roster) members(word string) []int {
	if needsLeader(word) && r.leader == NoMember {
		return nil
	}

	size := len(r.order)
	oneFollower := min(1, size-1)
	switch word {
	case Leader:
		return []int{r.leader}
	case Follower:
		return r.followers[:oneFollower]
	case OtherFollower:
		return r.followers[oneFollower:min(2, size-1)]
	case Followers:
		return r.followers
	case Minority:
		return r.followers[:(size-1)/2]
	case LeaderMinority:
		return r.ranked()[:(size-1)/2]
	case Majority:
		return r.ranked()[:size/2+1]
	case All:
		return r.order
	case Each:
		return []int{r.order[r.turn%size]}
	case FirstLeader:
		return r.order[size-1:]
	case FirstFollower:
		return r.order[:oneFollower]
	case Nominee:
		return []int{r.nominee}
	}

	member, _ := memberNumber(word)
	return []int{member}
}

// links returns the sorted links on which a fault of the network acts, or nil if a role is vacant.
func (r *roster) links(f Fault, s selection) []Link {
	from := r.group(s.from)
	to := r.group(s.to)
	if from == nil {
		return nil
	}

	// The shapes arrange the members outside the target in a line.
	line := slices.DeleteFunc(slices.Clone(r.ranked()), func(m int) bool { return slices.Contains(from, m) })
	if f == Chain || f == Ring {
		line = slices.Insert(line, min(1, len(line)), from...)
	}

	selects := func(a, b int) bool {
		i, j := slices.Index(line, a), slices.Index(line, b)
		distance := max(i-j, j-i)
		half := (len(line) + 1) / 2
		fromA := slices.Contains(from, a)
		fromB := slices.Contains(from, b)
		switch {
		case f == Partition:
			return fromA != fromB
		case f == Hub:
			return !fromA && !fromB
		case f == Bridge:
			return !fromA && !fromB && (i < half) != (j < half)
		case f == Chain:
			return distance > 1
		case f == Ring:
			// A member reaches just enough neighbors on either side for a majority.
			return min(distance, len(line)-distance) > (len(line)/2+1)/2
		case s.to == nil:
			return fromA || fromB
		}

		forward := fromA && slices.Contains(to, b)
		backward := fromB && slices.Contains(to, a)
		return forward || (s.both && backward)
	}

	var links []Link
	for a := range r.order {
		for b := range r.order {
			if a != b && selects(a, b) {
				links = append(links, Link{From: a, To: b})
			}
		}
	}
	return links
}
