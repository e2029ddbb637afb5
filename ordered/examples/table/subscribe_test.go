package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"reflect"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// A service is a durable cluster of three members that serve HTTP.
type service struct {
	*cluster
	client  *http.Client
	members map[int]*member
	servers map[int]*http.Server
}

func newService(t *testing.T) *service {
	s := &service{cluster: newCluster(t, 3), members: map[int]*member{}, servers: map[int]*http.Server{}}
	s.durable = true
	dial := func(ctx context.Context, _, address string) (net.Conn, error) { return s.network.Dial(ctx, address) }
	s.client = &http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}
	s.client.Timeout = waitTimeout // A stream that never ends would otherwise let virtual time run forever.
	t.Cleanup(func() {
		for id := range s.members {
			s.stop(id)
		}
	})

	for id := 1; id <= 3; id++ {
		s.serve(id, s.startNew(id))
	}
	for id := 1; id <= 3; id++ {
		s.put(id, "ready", "")

		// A member can write before it has received the table, which its subscribers need.
		waitUntil(t, "the member has the table", s.members[id].isComplete)
	}
	return s
}

func clientAddress(id int) string { return fmt.Sprintf("127.0.0.%d:80", id) }

func (s *service) serve(id int, m *member) {
	l, err := s.network.Listen(clientAddress(id))
	if err != nil {
		s.t.Fatal(err)
	}
	s.members[id] = m
	s.servers[id] = &http.Server{Handler: m}
	go s.servers[id].Serve(l)
}

func (s *service) stop(id int) {
	if err := errors.Join(s.servers[id].Close(), s.members[id].close()); err != nil {
		s.t.Error(err)
	}
	delete(s.members, id)
}

// request returns an error unless a member responds with success.
func (s *service) request(id int, method, path, body string) (*http.Response, error) {
	url := "http://" + clientAddress(id) + path
	r, err := http.NewRequestWithContext(s.t.Context(), method, url, strings.NewReader(body))
	if err != nil {
		return nil, err
	}

	response, err := s.client.Do(r)
	if err == nil && response.StatusCode >= http.StatusBadRequest {
		response.Body.Close()
		return nil, errors.New(response.Status)
	}
	return response, err
}

func (s *service) put(id int, key, value string) {
	s.t.Helper()
	response, err := s.request(id, http.MethodPut, "/"+key, value)
	if err != nil {
		s.t.Fatalf("write %s at member %d: %v", key, id, err)
	}
	response.Body.Close()
}

// lastKey is the key whose write ends a subscriber.
const lastKey = "last"

// A subscriber records what it receives, without filtering anything.
type subscriber struct {
	updates []update
}

// path returns the request that subscribes, or resumes after the latest update.
func (sub *subscriber) path() string {
	n := len(sub.updates)
	if n == 0 {
		return "/?subscribe"
	}
	return fmt.Sprintf("/?subscribe&group=%d&after=%d", sub.updates[0].Group, sub.updates[n-1].Index)
}

// follow subscribes or resumes at a member. It returns nil when lastKey is written.
func (sub *subscriber) follow(s *service, id int) error {
	response, err := s.request(id, http.MethodGet, sub.path(), "")
	if err != nil {
		return err
	}
	defer response.Body.Close()

	for lines := json.NewDecoder(response.Body); ; {
		var u update
		if err := lines.Decode(&u); err != nil {
			return err
		}
		sub.updates = append(sub.updates, u)
		if u.Write != nil && u.Write.Key == lastKey {
			return nil
		}
	}
}

// check checks that the subscriber has received one table and then every update, as the member m has them.
func (sub *subscriber) check(t *testing.T, m *member) {
	t.Helper()
	if len(sub.updates) == 0 || sub.updates[0].Cells == nil {
		t.Fatal("the subscription did not begin with the table")
	}

	cells := sub.updates[0].Cells
	index := sub.updates[0].Index
	for _, got := range sub.updates[1:] {
		want, err := m.feed.next(t.Context(), index)
		index++
		if err != nil || got.Index != index || !reflect.DeepEqual(got, want) {
			t.Fatalf("update %d is %+v, want %+v (%v)", index, got, want, err)
		}
		if got.Write != nil {
			cells[got.Write.Key] = got.Write.Value
		}
	}

	if want := m.current().Cells; !maps.Equal(cells, want) {
		t.Fatalf("the subscriber has the table %v, want %v", cells, want)
	}
}

func TestSubscribersSeeTheSameEventsThroughTheLossOfAMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newService(t)
		start := time.Now()

		// The first subscriber never reads, and the value exceeds the buffers of its connection.
		stuck, err := s.request(2, http.MethodGet, "/?subscribe", "")
		if err != nil {
			t.Fatal(err)
		}
		defer stuck.Body.Close()
		s.put(2, "large", strings.Repeat("x", 2<<20))
		s.put(2, "large", "")

		// The others arrive between writes. Those of member 1 miss some writes before they resume.
		var wg sync.WaitGroup
		subscribers := make([]subscriber, 199)
		for i := range subscribers {
			id := 1 + i%3
			wg.Go(func() {
				err := subscribers[i].follow(s, id)
				if id == 1 {
					time.Sleep(time.Duration(i) * time.Millisecond)
					err = subscribers[i].follow(s, 2+i%2)
				}
				if err != nil {
					t.Errorf("subscriber %d: %v", i, err)
				}
			})
			if i%10 == 0 {
				s.put(id, fmt.Sprint("before", i), "value")
			}
		}

		synctest.Wait()
		s.stop(1)
		for i := range 20 {
			s.put(2+i%2, fmt.Sprint("after", i), "value")
			<-nextBeat()
		}
		s.put(2, lastKey, "")
		wg.Wait()

		for i := range subscribers {
			subscribers[i].check(t, s.members[3])
		}
		if took := time.Since(start); took >= subscriberTimeout {
			t.Errorf("the test took %v, want nobody to wait for the subscriber that never reads", took)
		}
	})
}

func TestSubscriberResumesAtAMemberThatLagsBehindIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newService(t)
		synctest.Wait()

		// The subscriber has seen a write that member 3 applies only later.
		ahead := s.members[1].firstUpdate()
		ahead.Index++
		ahead.Cells["late"] = "value"
		sub := subscriber{updates: []update{ahead}}
		done := make(chan error, 1)
		go func() { done <- sub.follow(s, 3) }()
		synctest.Wait()

		s.put(2, "late", "value")
		s.put(2, lastKey, "")
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		sub.check(t, s.members[2])
	})
}

func TestFeedContinuesAfterTheIndexOfARestoredTable(t *testing.T) {
	donor := newTable()
	donor.publish(update{Index: 7})
	var saved bytes.Buffer
	joiner := newTable()
	if err := errors.Join(donor.save()(&saved), joiner.restore(&saved)); err != nil {
		t.Fatal(err)
	}
	if got := joiner.current(); got.Index != 7 || got.Cells == nil {
		t.Errorf("the restored table is %+v, want an empty one with the index 7", got)
	}

	joiner.publish(update{Index: 8})
	if _, _, err := joiner.feed.find(6); !errors.Is(err, errGone) {
		t.Errorf("find(6) returned %v, want errGone", err)
	}
	if u, _, err := joiner.feed.find(7); u.Index != 8 {
		t.Errorf("find(7) returned %+v and %v, want the index 8", u, err)
	}
}

func TestFeedDropsItsOldestUpdates(t *testing.T) {
	f := newFeed()
	half := &write{Value: strings.Repeat("x", maxFeedBytes/2)}
	for i := range uint64(3) {
		f.add(update{Index: 1 + i, Write: half})
	}

	if _, _, err := f.find(0); !errors.Is(err, errGone) {
		t.Errorf("find(0) returned %v, want errGone", err)
	}
	if u, _, err := f.find(1); u.Index != 2 {
		t.Errorf("find(1) returned the index %d and %v, want 2", u.Index, err)
	}
}

// checkStatus checks that a member refuses a request with the given status.
func (s *service) checkStatus(id int, method, path string, want int) {
	s.t.Helper()
	response, err := s.request(id, method, path, "")
	if err == nil {
		response.Body.Close()
	}
	if err == nil || !strings.HasPrefix(err.Error(), fmt.Sprint(want)) {
		s.t.Errorf("%s %s at member %d failed with %v, want the status %d", method, path, id, err, want)
	}
}

func TestMemberWithoutTheTableRefusesSubscribers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newService(t)
		s.addresses = append(s.addresses, "127.0.0.4:1")
		s.serve(4, s.start(4))

		s.checkStatus(4, http.MethodGet, "/?subscribe", http.StatusServiceUnavailable)
	})
}

func TestMemberWithoutAMajorityStopsServingAndResumes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newService(t)
		var sub subscriber
		ended := make(chan error, 1)
		go func() { ended <- sub.follow(s, 3) }()
		synctest.Wait()

		s.stop(1)
		s.stop(2)
		select {
		case <-ended:
		case <-time.After(5 * time.Second):
			t.Fatal("member 3 has no majority, but has not ended the stream")
		}

		start := time.Now()
		s.checkStatus(3, http.MethodGet, "/ready", http.StatusServiceUnavailable)
		s.checkStatus(3, http.MethodPut, "/refused", http.StatusServiceUnavailable)
		s.checkStatus(3, http.MethodGet, "/?subscribe", http.StatusServiceUnavailable)
		s.checkStatus(3, http.MethodGet, sub.path(), http.StatusServiceUnavailable)
		if took := time.Since(start); took >= writeTimeout {
			t.Errorf("the refusals took %v, want them at once", took)
		}

		s.serve(2, s.start(2))
		s.put(2, lastKey, "")
		synctest.Wait()
		if err := sub.follow(s, 3); err != nil {
			t.Fatal(err)
		}
		sub.check(t, s.members[3])
	})
}

func TestSubscriberCannotResumeInAnotherHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newService(t)
		sub := subscriber{updates: []update{s.members[1].firstUpdate()}}
		for id := 1; id <= 3; id++ {
			s.stop(id)
		}

		// A new group reaches the subscriber's index with other writes.
		s.dir = t.TempDir()
		s.founder = nil
		s.serve(1, s.startNew(1))
		index := sub.updates[0].Index
		for i := range index {
			s.put(1, fmt.Sprint("other", i), "value")
		}

		s.checkStatus(1, http.MethodGet, sub.path(), http.StatusGone)
		s.checkStatus(1, http.MethodGet, fmt.Sprint("/?subscribe&after=", index), http.StatusBadRequest)
	})
}
