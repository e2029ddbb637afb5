package timeline

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/raftdv/dv/internal/base/errlist"
)

var siteName = regexp.MustCompile(`^[a-z]([a-z0-9-]*[a-z0-9])?$`)

// A Topology assigns the members of a cluster to named sites, and collects the distances between those.
// The caller adds all sites, and then all distances.
type Topology struct {
	// Members is the size of the cluster.
	Members int
	// Distances holds the results of AddDistance, with one element for each pair of sites.
	Distances Distances

	sites []site
}

// A site has at least one member.
type site struct {
	name    string
	members []int
}

// AddSite adds a site with a group of members, such as "m1+m2". For an invalid group, the error is a *KeyError.
func (t *Topology) AddSite(name, group string) error {
	if !siteName.MatchString(name) {
		return errors.New("invalid name for a site: use lowercase letters, digits and hyphens, like east-1")
	}
	if _, isMember := memberNumber(name); isMember || slices.Contains(roles, name) {
		return fmt.Errorf("%s is already a target: rename the site", name)
	}

	s := site{name: name}
	for _, word := range parseGroup(group) {
		member, err := ParseMember(word, t.Members)
		if err != nil {
			return &KeyError{Key: name, Message: err.Error()}
		}
		if t.hasSite(member) || slices.Contains(s.members, member) {
			return &KeyError{Key: name, Message: word + " is listed twice: put each member into one site"}
		}
		s.members = append(s.members, member)
	}

	t.sites = append(t.sites, s)
	return nil
}

func (t *Topology) hasSite(member int) bool {
	return slices.ContainsFunc(t.sites, func(s site) bool { return slices.Contains(s.members, member) })
}

// AddDistance sets the round-trip time between two groups of sites, such as "east+west<->north".
func (t *Topology) AddDistance(between Target, rtt time.Duration) error {
	groups := between.parse()
	if !groups.both {
		return errors.New("a distance applies in both directions: name two sites, like east<->west")
	}

	from, fromErr := t.find(groups.from...)
	to, toErr := t.find(groups.to...)
	if err := errors.Join(fromErr, toErr); err != nil {
		return err
	}

	for _, a := range from {
		for _, b := range to {
			if a.name == b.name {
				return fmt.Errorf("%s is on both sides: set the round-trip time within sites with rtt", a.name)
			}
			if t.hasDistance(a, b) {
				return fmt.Errorf("%s<->%s has two distances: remove one", a.name, b.name)
			}
			t.Distances = append(t.Distances, Distance{A: a.members, B: b.members, RTT: rtt})
		}
	}
	return nil
}

func (t *Topology) hasDistance(a, b site) bool {
	_, ok := t.Distances.Between(a.members[0], b.members[0])
	return ok
}

// find returns the named sites.
func (t *Topology) find(names ...string) ([]site, error) {
	var found []site
	for _, name := range names {
		i := slices.IndexFunc(t.sites, func(s site) bool { return s.name == name })
		if i < 0 {
			return nil, fmt.Errorf("unknown site %q: use a name that is listed under sites", name)
		}
		found = append(found, t.sites[i])
	}
	return found, nil
}

// CheckComplete returns an error that lists the members without a site, and the pairs of sites without a
// distance. A topology without sites is complete.
func (t *Topology) CheckComplete() error {
	if len(t.sites) == 0 {
		return nil
	}

	var p errlist.List
	for member := range t.Members {
		p.AddIf(!t.hasSite(member), "%s has no site: add it to one", MemberName(member))
	}
	for i, a := range t.sites {
		for _, b := range t.sites[i+1:] {
			p.AddIf(!t.hasDistance(a, b), "%s<->%s has no round-trip time: list it under distances", a.name, b.name)
		}
	}
	return errors.Join(p...)
}

// Resolve replaces the names of sites in a target with their members.
func (t *Topology) Resolve(target Target) Target {
	if len(t.sites) == 0 {
		return target
	}

	groups := target.parse()
	from := t.resolveGroup(groups.from)
	switch {
	case groups.to == nil:
		return from
	case groups.both:
		return from + "<->" + t.resolveGroup(groups.to)
	}
	return from + "->" + t.resolveGroup(groups.to)
}

func (t *Topology) resolveGroup(words []string) Target {
	var resolved []string
	for _, word := range words {
		if found, err := t.find(word); err == nil {
			word = groupName(found[0].members)
		}
		resolved = append(resolved, word)
	}
	return Target(strings.Join(resolved, "+"))
}
