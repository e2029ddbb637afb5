package ibv

import "testing"

func TestStatusErrorDescribesFailure(t *testing.T) {
	for s, want := range map[Status]string{Unanswered: "RDMA write: the peer's card did not answer in time", 77: "RDMA write: status 77"} {
		if got := s.Error(); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}
