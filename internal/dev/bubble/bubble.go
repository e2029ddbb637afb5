package bubble

import (
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
)

var (
	mu         sync.Mutex // guards the variables below
	bubbles    int        // number of running calls of Test
	processors int        // value of GOMAXPROCS before the first of them
)

// Test is like [synctest.Test]. Parallel tests may call it.
func Test(t *testing.T, f func(*testing.T)) {
	t.Helper()
	if raceEnabled {
		enter()
		defer leave()
	}
	synctest.Test(t, f)
}

func enter() {
	mu.Lock()
	defer mu.Unlock()
	if bubbles == 0 {
		processors = runtime.GOMAXPROCS(1)
	}
	bubbles++
}

func leave() {
	mu.Lock()
	defer mu.Unlock()
	bubbles--
	if bubbles == 0 {
		runtime.GOMAXPROCS(processors)
	}
}
