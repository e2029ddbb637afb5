package dbcheck

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

const (
	sampleRequest = `{"Cluster":1,"From":2,"To":1}`
	scanRequest   = `{"Cluster":1,"From":2,"To":1,"Query":{"Index":1,"From":0,"Revision":2,"AllKeys":true}}`
)

func post(c *Checker, body string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	c.ServeHTTP(w, httptest.NewRequest(http.MethodPost, "/", strings.NewReader(body)))
	return w
}

func TestOversizedAndOutOfRangeRequestsAreRefused(t *testing.T) {
	c := newCluster(t, memberSpec{data: recent + recent}).members[0].checker
	for _, body := range []string{
		sampleRequest + strings.Repeat(" ", maxMessage),
		`{"Cluster":1,"To":1,"Query":{"From":1,"Revision":18}}`,
		`{"Cluster":1,"To":1,"Query":{"From":-9223372036854775808,"Revision":18}}`,
		`{"Cluster":1,"To":1,"Query":{"Revision":-1,"AllKeys":true}}`,
	} {
		if got := post(c, body).Code; got != http.StatusBadRequest {
			t.Errorf("%.80s: got status %d, want 400", body, got)
		}
	}
}

func TestWaitingScansAreBoundedInNumberAndTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, memberSpec{data: "a"}).members[0].checker
		c.answering <- struct{}{} // a scan that never ends
		for range maxRequests {
			go post(c, scanRequest)
		}
		synctest.Wait()

		if got := post(c, scanRequest).Code; got != http.StatusTooManyRequests {
			t.Errorf("one more scan: got status %d, want 429", got)
		}
		if got := post(c, sampleRequest).Code; got != http.StatusOK {
			t.Errorf("an ordinary request: got status %d, want 200", got)
		}

		time.Sleep(scanTimeout)
		synctest.Wait()
		if n := len(c.scanRequests); n != 0 {
			t.Errorf("%d scans are still waiting", n)
		}
	})
}

func TestResponseBodyIsLimited(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = w.Write(make([]byte, 2*maxMessage))
	}))
	defer server.Close()

	client := http.Client{Transport: limitedTransport{next: server.Client().Transport}}
	resp, err := client.Get(server.URL)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if _, ok := errors.AsType[*http.MaxBytesError](err); !ok {
		t.Errorf("read %d bytes with error %v, want a MaxBytesError", len(body), err)
	}
}

func FuzzRequest(f *testing.F) {
	c := newCluster(f, memberSpec{data: recent + recent}).members[0].checker
	f.Add(sampleRequest)
	f.Add(scanRequest)
	f.Fuzz(func(t *testing.T, body string) {
		if w := post(c, body); w.Code == http.StatusOK && w.Body.Len() > maxMessage {
			t.Errorf("the response has %d bytes", w.Body.Len())
		}
	})
}

func FuzzResponses(f *testing.F) {
	c := newCluster(f, memberSpec{data: recent + recent}).members[0].checker
	f.Add([]byte(`{"Low":1,"High":1,"Logged":1,"Revision":20,"Compacted":-1,"Ready":true}`), []byte(`{"Entry":1}`))
	f.Fuzz(func(t *testing.T, first, second []byte) {
		x := exchange{before: c.sample(), after: c.sample()}
		if decode(bytes.NewReader(first), &x.peer) != nil || decode(bytes.NewReader(second), &x.theirs) != nil {
			return
		}

		x.query = common(x.before, x.peer)
		var err error
		x.ours, err = c.digest(t.Context(), x.query)
		if err != nil || !x.query.valid() {
			t.Fatalf("the sample %+v leads to the invalid query %+v: %v", x.peer, x.query, err)
		}
		if got := x.compare(); (got.result == different) != (got.why != "") {
			t.Errorf("got %+v, want a reason exactly for a difference", got)
		}
	})
}
