package fabric

import "fmt"

// Refusals collects the frames and destinations that one Send call rejects, from which a Port
// implementation builds the error that Send returns. The zero value is ready to use. It is not safe
// for concurrent use.
type Refusals struct {
	err  *SendError
	skip []bool // true for frames that were refused for all destinations
}

// Check refuses every frame that fails [CheckOutgoing], or the whole batch with ErrClosed if closed
// is true. It returns the total number of destinations of the remaining frames.
func (r *Refusals) Check(batch []Outgoing, caps *Capabilities, closed bool) (destinations int) {
	for i := range batch {
		err := ErrClosed
		if !closed {
			err = CheckOutgoing(&batch[i], caps)
		}
		if err != nil {
			r.refuseFrame(batch, i, err)
		} else {
			destinations += len(batch[i].To)
		}
	}
	return destinations
}

// Add records that frame o, at index i of the batch, was refused for one destination.
func (r *Refusals) Add(i int, o *Outgoing, to MemberID, why error) {
	if r.err == nil {
		r.err = &SendError{}
	}
	r.err.Refused = append(r.err.Refused, Refusal{Index: i, To: to, Ticket: o.Ticket, Err: why})
}

func (r *Refusals) refuseFrame(batch []Outgoing, i int, why error) {
	if r.skip == nil {
		r.skip = make([]bool, len(batch))
	}
	r.skip[i] = true

	o := &batch[i]
	for _, to := range o.To {
		r.Add(i, o, to, why)
	}
	if len(o.To) == 0 {
		// The error must mention the frame, although there is no destination to name.
		r.Add(i, o, 0, why)
	}
}

// Skip reports whether Check refused frame i.
func (r *Refusals) Skip(i int) bool {
	return r.skip != nil && r.skip[i]
}

// AddUnknown refuses, with ErrUnknownPeer, every destination for which known returns false. It
// ignores the frames that Check refused.
func (r *Refusals) AddUnknown(batch []Outgoing, known func(MemberID) bool) {
	for i := range batch {
		if r.Skip(i) {
			continue
		}
		for _, to := range batch[i].To {
			if !known(to) {
				r.Add(i, &batch[i], to, fmt.Errorf("%w: %s", ErrUnknownPeer, to))
			}
		}
	}
}

// Err returns the result for Send, which is a *SendError, or nil if nothing was refused.
func (r *Refusals) Err() error {
	if r.err == nil {
		return nil // avoid returning a typed nil
	}
	return r.err
}
