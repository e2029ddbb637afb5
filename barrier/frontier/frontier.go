package frontier

import "github.com/raftdv/dv/fabric"

// A Frontier holds one mark for each member. A member's index is called its rank. A Frontier is not
// safe for concurrent use.
type Frontier []fabric.Timestamp

// Raise moves the mark of the member with the given rank up to t. It never lowers a mark, so reports
// may be repeated, skipped or reordered.
func (f Frontier) Raise(rank int, t fabric.Timestamp) {
	if f[rank].Before(t) {
		f[rank] = t
	}
}

// Lowest returns the lowest mark, which is the barrier, and the rank of the first member that has it.
// It panics if f is empty.
func (f Frontier) Lowest() (rank int, mark fabric.Timestamp) {
	mark = f[0]
	for i, t := range f {
		if t.Before(mark) {
			rank = i
			mark = t
		}
	}
	return rank, mark
}
