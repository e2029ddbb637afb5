package port

// Queue is a FIFO queue backed by a growing ring buffer. It has no size limit, so callers must
// enforce their own. The zero value is an empty queue. A Queue is not safe for concurrent use.
type Queue[T any] struct {
	ring []T // length is a power of two
	head uint64
	tail uint64
}

// Len returns the number of elements.
func (q *Queue[T]) Len() int { return int(q.tail - q.head) }

// Front returns a pointer to the first element. The queue must not be empty.
func (q *Queue[T]) Front() *T { return q.At(0) }

// At returns a pointer to the i'th element from the front. The pointer is valid until the next call
// to Push.
func (q *Queue[T]) At(i int) *T {
	return &q.ring[(q.head+uint64(i))&uint64(len(q.ring)-1)]
}

// Push appends v to the queue.
func (q *Queue[T]) Push(v T) {
	if q.Len() == len(q.ring) {
		q.grow()
	}
	q.tail++
	*q.At(q.Len() - 1) = v
}

// Pop removes the first element. The queue must not be empty.
func (q *Queue[T]) Pop() { q.head++ }

func (q *Queue[T]) grow() {
	ring := make([]T, max(16, 2*len(q.ring)))
	n := q.Len()
	for i := range n {
		ring[i] = *q.At(i)
	}

	q.ring = ring
	q.head = 0
	q.tail = uint64(n)
}
