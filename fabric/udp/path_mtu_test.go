package udp

import "testing"

// probePath runs the search against a path that carries at most n bytes, and
// returns the number of probes that it took.
func (m *mtuSearch) probePath(n int, now int64) (probes int) {
	for {
		size := m.probe(now)
		if size == 0 {
			return probes
		}
		probes++
		m.onProbeSent()
		if size <= n {
			m.onProbeAcked(size)
		} else {
			m.onProbeLost(size, now)
		}
	}
}

func TestMTUSearchFindsPathMTU(t *testing.T) {
	for _, top := range []int{1200, 1452, 1472, 8952, 65507} {
		for path := minDatagram; path <= top; path += 37 {
			var m mtuSearch
			m.init(top, 0)
			probes := m.probePath(path, 1)
			if m.size > path || path-m.size > searchStep {
				t.Fatalf("interface MTU %d, path MTU %d: found %d, want within searchStep below the path MTU", top, path, m.size)
			}
			if probes > 60 {
				t.Fatalf("interface MTU %d, path MTU %d: %d probes, want at most 60", top, path, probes)
			}
		}
	}
}

func TestMTUSearchTriesInterfaceMTUFirst(t *testing.T) {
	var m mtuSearch
	m.init(8952, 0)
	if n := m.probePath(8952, 1); n != 1 || m.size != 8952 {
		t.Errorf("%d probes found size %d, want 1 probe and 8952", n, m.size)
	}
	if m.probe(int64(raiseInterval)+1) != 0 {
		t.Error("a probe was sent although the size is already at the maximum")
	}
}

// A finished path MTU search must restart after raiseInterval, so that it finds an MTU that has
// grown (PMTU_RAISE_TIMER in RFC 8899 §5.1.1).
func TestMTUSearchRestartsPeriodicallyToFindLargerMTU(t *testing.T) {
	var m mtuSearch
	m.init(8952, 0)
	m.probePath(1500, 1)
	if m.size > 1500 {
		t.Fatalf("size = %d, want at most 1500", m.size)
	}
	if n := m.probePath(9000, int64(raiseInterval)-1); n != 0 {
		t.Errorf("%d probes were sent before the raise timer expired, want 0", n)
	}
	m.probePath(9000, int64(raiseInterval)+1)
	if m.size != 8952 {
		t.Errorf("size = %d after the path MTU grew, want 8952", m.size)
	}
}

func TestMTUSearchFallsBackOnEMSGSIZE(t *testing.T) {
	var m mtuSearch
	m.init(8952, 0)
	m.probePath(8952, 1)
	m.onTooBig(8952, 2)
	if m.size != minDatagram {
		t.Errorf("size = %d after EMSGSIZE, want minDatagram", m.size)
	}
	m.probePath(1452, 3)
	if m.size != 1452 {
		t.Errorf("size = %d, want 1452", m.size)
	}
}

// After a brief queue overflow, two successful probes must restore the datagram size.
func TestMTURecoversAfterBurstLoss(t *testing.T) {
	var m mtuSearch
	m.init(65488, 0)
	m.probePath(65488, 1)
	for range 20 {
		m.onDataLost(65488, 2)
	}
	if m.size != minDatagram {
		t.Fatalf("size did not fall back to minDatagram after a burst of losses: %+v", m)
	}
	if n := m.probePath(65488, 3); n != 2 || m.size != 65488 {
		t.Errorf("%d probes found size %d, want 2 probes and 65488", n, m.size)
	}
	for range 20 { // Isolated losses must not reduce the size.
		m.onDataLost(65488, 4)
		m.onAcked(65488)
	}
	if m.size != 65488 {
		t.Errorf("isolated losses were mistaken for a black hole: %+v", m)
	}
}
