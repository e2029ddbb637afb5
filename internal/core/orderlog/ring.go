package orderlog

// A ring keeps the latest elements of a sequence. They are numbered from 1.
type ring[T any] struct {
	limit int // must be set before the first call of add
	slots []T // grows up to limit
	first uint64
	last  uint64 // the elements with numbers in (first, last] are present
}

func (r *ring[T]) add(v T) {
	if i := int(r.last % uint64(r.limit)); i < len(r.slots) {
		r.slots[i] = v
	} else {
		r.slots = append(r.slots, v)
	}

	r.last++
	if r.last-r.first > uint64(r.limit) {
		r.first++
	}
}

// at returns the element with the given number, or nil if it is not present.
func (r *ring[T]) at(number uint64) *T {
	if number <= r.first || number > r.last {
		return nil
	}
	return &r.slots[(number-1)%uint64(r.limit)]
}

// truncate removes the elements after the given number, which must not exceed r.last.
func (r *ring[T]) truncate(number uint64) {
	r.last = number
	r.first = min(r.first, number)
}
