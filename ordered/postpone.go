package ordered

// Output is postponed only while fewer messages and bytes than these wait for it. Larger batches save
// little more, and leave the receivers idle while they are collected.
const (
	maxPostponedMessages = 128
	maxPostponedBytes    = 256 << 10
)

// A postponement decides whether a batch of inputs leaves its output to a later one, so that concurrent calls
// of Send share one write to the port and one row. To the service, those batches are a single one.
//
// Only a batch that has done nothing but send messages is postponed. Any other input, including the tick that
// the group requests for this purpose, releases the output.
type postponement struct {
	inBatch int // messages that the current batch has sent

	// These count the messages that have been sent since the last output.
	messages int
	bytes    int
}

// beginBatch must be called before the first input of each batch.
func (p *postponement) beginBatch() { p.inBatch = 0 }

// countSent counts a message of the given size that a call of Send or TrySend has sent.
func (p *postponement) countSent(size int) {
	p.inBatch++
	p.messages++
	p.bytes += size
}

// allows reports whether the output of the current batch can wait. inputs is the size of the batch, and
// outstanding the number of the local member's messages whose outcome is unknown.
func (p *postponement) allows(inputs, outstanding int) bool {
	// Nothing suggests that another message will follow one that is alone.
	if p.inBatch != inputs || outstanding <= 1 {
		return false
	}
	return p.messages < maxPostponedMessages && p.bytes < maxPostponedBytes
}

// isFirst reports whether all the waiting output is that of the current batch.
func (p *postponement) isFirst() bool { return p.messages == p.inBatch }

// release records that the output has been performed.
func (p *postponement) release() { *p = postponement{} }
