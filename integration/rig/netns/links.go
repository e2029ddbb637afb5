package netns

import (
	"errors"
	"fmt"
	"maps"
	"slices"
)

// A Link is one direction of the connection between two members, which are identified by index.
type Link struct{ From, To int }

// unusedMAC is a hardware address that no member has.
const unusedMAC = "02:00:00:00:ff:ff"

func macOf(i int) string { return fmt.Sprintf("02:00:00:00:00:%02x", i+1) }

// set cuts or restores a link.
func (n *Network) set(k Link, cut bool) error {
	if k.From == k.To {
		return nil
	}
	mac := macOf(k.To)
	if cut {
		mac = unusedMAC
	}
	n.cuts[k] = cut
	return n.batches[k.From].WriteLinef("neigh replace %s lladdr %s dev %s nud permanent", Host(k.To), mac, device)
}

// Only cuts the given links and restores all others.
func (n *Network) Only(cut []Link) error {
	var errs []error
	for _, k := range slices.Collect(maps.Keys(n.cuts)) {
		if want := slices.Contains(cut, k); n.cuts[k] != want {
			errs = append(errs, n.set(k, want))
		}
	}
	return errors.Join(errs...)
}

// Around returns all links to and from member i in a cluster of n members.
func Around(i, n int) (all []Link) {
	for j := range n {
		if j != i {
			all = append(all, Both(i, j)...)
		}
	}
	return all
}

// Both returns the links between members i and j, in both directions.
func Both(i, j int) []Link { return []Link{{i, j}, {j, i}} }

// OneWay returns the links from each member in from to each member in to.
func OneWay(from, to []int) (links []Link) {
	for _, i := range from {
		for _, j := range to {
			links = append(links, Link{i, j})
		}
	}
	return links
}

// Between returns the links between two groups of members, in both directions.
func Between(a, b []int) []Link { return append(OneWay(a, b), OneWay(b, a)...) }
