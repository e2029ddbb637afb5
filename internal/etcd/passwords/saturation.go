package passwords

import (
	"runtime"
	"runtime/metrics"
	"time"
)

// Go shares its processors among goroutines. If other requests saturate the member, a few hashes therefore
// get far less CPU time than all of them would in stock etcd, and logins would fail that stock etcd serves.
// No processor can be kept free then anyway, so logins that have a deadline start without a slot.
const (
	// The scheduler is sampled every sampleInterval while calls wait. The member is saturated once the samples
	// that found goroutines waiting for a processor outnumber the others by saturatedLead.
	sampleInterval = 10 * time.Millisecond
	saturatedLead  = 3
	// A login is urgent once it has waited for 1/urgentShare of its time.
	urgentShare = 16
	// maxHashesPerSlot bounds the hashes that run at once in a saturated member.
	maxHashesPerSlot = 16
)

// goroutinesWait reports whether more goroutines are waiting for a processor than there are processors. A few
// wait on any busy host. They take little from the hashes, whereas a burst of further hashes would make
// logins fail that have already waited for most of their time.
func goroutinesWait() bool {
	sample := []metrics.Sample{{Name: "/sched/goroutines/runnable:goroutines"}}
	metrics.Read(sample)
	if sample[0].Value.Kind() != metrics.KindUint64 {
		return false
	}
	return sample[0].Value.Uint64() > uint64(runtime.GOMAXPROCS(0))
}

// watch admits urgent logins while the member is saturated. It returns when no call waits.
func (l *limiter) watch() {
	lead := 0
	for watching := true; watching; {
		time.Sleep(sampleInterval)
		if l.goroutinesWait() {
			lead = min(lead+1, saturatedLead)
		} else {
			lead = max(lead-1, 0)
		}

		l.mu.Lock()
		if l.running > l.slots() {
			lead = 0 // The additional hashes would keep themselves going.
		}
		if lead == saturatedLead {
			l.admitUrgent()
		}
		watching = l.waiting.Len() > 0
		l.watching = watching
		l.mu.Unlock()
	}
}

// admitUrgent starts the urgent logins, although no slot is free. The caller must hold mu.
func (l *limiter) admitUrgent() {
	now := time.Now()
	limit := maxHashesPerSlot * l.slots()
	for place := l.waiting.Front(); place != nil && l.running < limit; {
		next := place.Next()
		if w := place.Value.(*waiter); !w.urgentAt.IsZero() && now.After(w.urgentAt) {
			l.start(place)
		}
		place = next
	}
}
