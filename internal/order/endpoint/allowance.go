package endpoint

// eventCost is what an event or frame counts in addition to the size of its body. It is the ratio of
// the default limits of a group's event queue, so a queue that is full by either has a similar cost.
const eventCost = 16 << 10

// Cost returns what an event or frame with the given body counts toward an Allowance.
func Cost(body []byte) int64 { return eventCost + int64(len(body)) }

// An Allowance is the cost that may be admitted although the queue is full. Any positive allowance
// admits one frame, however large, and may then become negative.
type Allowance int64

// Admits reports whether another frame may be admitted.
func (a Allowance) Admits() bool { return a > 0 }

// Spend deducts the cost of an admitted frame.
func (a *Allowance) Spend(body []byte) { *a -= Allowance(Cost(body)) }

// Earn adds the cost of received events. If forgive is true, it first limits the debt to that of a frame
// without a body.
func (a *Allowance) Earn(cost int64, forgive bool) {
	if forgive {
		*a = max(*a, -eventCost)
	}
	*a += Allowance(cost)
}

// Allow lets the endpoint admit frames of the given cost although the queue is full. See Allowance.Earn.
func (e *Endpoint) Allow(cost int64, forgive bool) {
	e.core.allowance.Earn(cost, forgive)
	e.core.advance()
}

// holdsBack reports whether frames are waiting for space in the event queue.
func (c *core) holdsBack() bool { return c.full && len(c.reorder) > 0 && !c.viewChange.Wedged() }

// offerInTurn offers queued frames as far as the allowance goes, one of each sender at a time. A
// sender would otherwise find that its next frame is never admitted, and suspect the local member.
func (c *core) offerInTurn() (progressed bool) {
	for waiting := 0; c.allowance.Admits() && waiting < len(c.reorder); {
		c.turn = (c.turn + 1) % len(c.reorder)
		q := &c.reorder[c.turn]
		if len(q.messages) == 0 || c.offerQueue(q, 1) == 0 {
			waiting++
			continue
		}

		c.allowance.Spend(q.messages[0].body)
		q.remove(1)
		waiting = 0
		progressed = true
	}
	return progressed
}
