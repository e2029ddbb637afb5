package limit

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"testing/synctest"
)

func post(h http.Handler, host, size int) int {
	r := httptest.NewRequest(http.MethodPost, "/", bytes.NewReader(make([]byte, size)))
	r.RemoteAddr = fmt.Sprintf("10.0.0.%d:1", host)
	w := httptest.NewRecorder()
	h.ServeHTTP(w, r)
	return w.Code
}

func TestHandlerLimitsTheNumberAndDurationOfRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hang := func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }
		h := Handler(http.HandlerFunc(hang), RequestTimeout)

		var requests sync.WaitGroup
		const hosts = maxRequests / maxRequestsPerClient
		for host := range hosts {
			for range maxRequestsPerClient {
				requests.Go(func() { post(h, host, 0) })
			}
			synctest.Wait()
			if got := post(h, host, 0); got != http.StatusTooManyRequests {
				t.Errorf("over the limit of a client: status %d, want 429", got)
			}
		}
		if got := post(h, hosts, 0); got != http.StatusTooManyRequests {
			t.Errorf("over the total limit: status %d, want 429", got)
		}

		requests.Wait()
		if got := post(h, 0, 0); got != http.StatusOK {
			t.Errorf("after the timeout: status %d, want 200", got)
		}
	})
}

func TestHandlerLimitsTheSizeOfBodies(t *testing.T) {
	var err error
	read := func(_ http.ResponseWriter, r *http.Request) { _, err = io.ReadAll(r.Body) }

	post(Handler(http.HandlerFunc(read), RequestTimeout), 0, maxBodyBytes+1)
	if err == nil {
		t.Error("the handler could read the whole body")
	}
}
