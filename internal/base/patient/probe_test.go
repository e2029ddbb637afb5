package patient

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestMeasurementThatHangsIsAwaitedOnceAndNotRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		resume := make(chan struct{})
		calls := 0
		p := Probe[int]{Measure: func() int {
			<-resume
			calls++
			return calls
		}}

		began := time.Now()
		for range 3 {
			if got := p.Begin().Await(); got != 0 || time.Since(began) != Patience {
				t.Errorf("Await returned %d after %v, want 0 after %v", got, time.Since(began), Patience)
			}
		}

		close(resume)
		synctest.Wait()
		if got := p.Begin().Await(); got != 2 {
			t.Errorf("Await returned the result of measurement %d, want that of the second", got)
		}
	})
}
