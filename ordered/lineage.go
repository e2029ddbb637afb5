package ordered

import "slices"

// maxLineage bounds the number of views in a lineage.
const maxLineage = 1 << 16

// A lineage lists the latest views of a history, oldest first. It outlasts the entries, so that a member can
// tell whether a snapshot includes what it has committed. Its elements are never modified.
type lineage []viewStart

// A viewStart describes the entry of a view.
type viewStart struct {
	number uint64
	hash   uint64
	after  position // of the preceding entry
}

// plus returns the lineage with one more view.
func (l lineage) plus(v viewStart) lineage {
	if len(l) >= maxLineage {
		l = l[1:]
	}
	return append(l, v)
}

// upTo returns the lineage of the entries up to p.
func (l lineage) upTo(p position) lineage {
	n := len(l)
	for n > 0 && l[n-1].number > p.view {
		n--
	}
	return slices.Clip(l[:n])
}

// checkIncludes returns an error unless the history with the lineage l includes a committed entry of the
// history with the lineage own. It must reach beyond that entry's position.
//
// Comparing views and positions suffices, because all members of a view have received a committed entry and
// those before it, so that no cut can put another entry in their place.
func (l lineage) checkIncludes(own lineage, committed position) error {
	own = own.upTo(committed)
	if len(own) == 0 {
		return nil
	}

	i := slices.Index(l, own[len(own)-1])
	switch {
	case len(l) > 0 && committed.view < l[0].number:
		return diverged("its log ends in view %d, which is too old to be compared", committed.view)
	case i < 0:
		return diverged("it has committed a view %d that the group does not have", committed.view)
	case i+1 < len(l) && l[i+1].after.before(committed):
		return diverged("it has committed %d messages in view %d, but the group has only %d",
			committed.index, committed.view, l[i+1].after.index)
	}
	return nil
}

func appendLineage(dst []byte, l lineage) []byte {
	dst = appendUints(dst, uint64(len(l)))
	for _, v := range l {
		dst = appendUints(dst, v.number, v.hash)
		dst = appendPosition(dst, v.after)
	}
	return dst
}

func (d *decoder) lineage() (l lineage) {
	for range d.length(maxLineage) {
		l = append(l, viewStart{number: d.Uvarint(), hash: d.Uvarint(), after: d.position()})
	}
	return l
}
