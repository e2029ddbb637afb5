package datacheck

import "math/bits"

const (
	// levels is the number of digests in a History, and levelBits is the logarithm of the factor by which
	// their spacing grows. The widest spacing, 16,384 entries, exceeds what a member applies between
	// two rows.
	levels    = 8
	levelBits = 2
	// samplesPerLevel is how many of a member's digests a Checker keeps for each spacing. It can compare
	// members that are up to 262,144 entries apart.
	samplesPerLevel = 16
)

// A History holds a member's digests at its last applied index, and at the last multiples of 4, 16, 64
// and so on.
//
// Busy members are never at the same index when they publish their rows. But at any rate of writes,
// there is a spacing that is wide enough for no member to skip a multiple, and narrow enough for the
// next multiple to follow within four rows.
type History struct {
	// Index is the last applied index.
	Index uint64
	// digests has an element for each spacing, which is zero if the digest is not known.
	digests [levels]uint64
}

// Add records the digest of the data after the entry at index. It ignores an index that is not new, as
// when a member replays entries that its database already contains.
func (h *History) Add(index, digest uint64) {
	if index <= h.Index {
		return
	}
	if index != h.Index+1 {
		clear(h.digests[:])
	}

	h.Index = index
	for level := range levelOf(index) + 1 {
		h.digests[level] = max(digest, 1)
	}
}

// sample returns the digest at the last multiple of a level's spacing.
func (h *History) sample(level int) sample {
	shift := level * levelBits
	return sample{index: h.Index >> shift << shift, digest: h.digests[level]}
}

// levelOf returns the level with the widest spacing that divides index.
func levelOf(index uint64) int {
	return min(bits.TrailingZeros64(index)/levelBits, levels-1)
}

// A sample is a member's digest at an index. The digest is zero if it is not known.
type sample struct {
	index  uint64
	digest uint64
}

// samples holds the digests that a member has published. A sample displaces only an earlier one of the
// same level, so those of wider spacings are kept longer.
type samples [levels][samplesPerLevel]sample

func (s *samples) slot(index uint64) *sample {
	level := levelOf(index)
	return &s[level][index>>(level*levelBits)%samplesPerLevel]
}

// add stores a sample and reports whether it is new.
func (s *samples) add(x sample) bool {
	slot := s.slot(x.index)
	if x.digest == 0 || *slot == x {
		return false
	}
	*slot = x
	return true
}

// at returns the digest at index, or zero if it is not known.
func (s *samples) at(index uint64) uint64 {
	if slot := s.slot(index); slot.index == index {
		return slot.digest
	}
	return 0
}
