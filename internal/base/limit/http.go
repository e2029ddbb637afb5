package limit

import (
	"context"
	"net/http"
	"time"
)

const (
	// RequestTimeout limits a request that needs no lengthy work.
	RequestTimeout = 10 * time.Second
	// MaxHeaderBytes limits the size of a request's header.
	MaxHeaderBytes = 64 << 10

	maxBodyBytes         = 64 << 10
	maxRequests          = 128
	maxRequestsPerClient = 32
)

// Server returns a server for h that limits the size of headers, and closes a connection that is
// slow or idle for RequestTimeout. The timeout does not apply once h has hijacked the connection.
func Server(h http.Handler) *http.Server {
	return &http.Server{
		Handler:        h,
		ReadTimeout:    RequestTimeout,
		WriteTimeout:   RequestTimeout,
		IdleTimeout:    RequestTimeout,
		MaxHeaderBytes: MaxHeaderBytes,
	}
}

// Handler limits the number of concurrent requests to h, the size of their bodies and their
// duration. It is meant for servers that other code configures, such as etcd's.
func Handler(h http.Handler, timeout time.Duration) http.Handler {
	requests := &Counter{Name: "requests", Total: maxRequests, PerClient: maxRequestsPerClient}
	h = http.MaxBytesHandler(h, maxBodyBytes)

	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// A writer that supports no deadlines has no connection to wait for.
		deadline := time.Now().Add(timeout)
		controller := http.NewResponseController(w)
		_ = controller.SetReadDeadline(deadline)
		_ = controller.SetWriteDeadline(deadline)

		client := Client(r.RemoteAddr)
		if err := requests.Acquire(client); err != nil {
			http.Error(w, err.Error(), http.StatusTooManyRequests)
			return
		}
		defer requests.Release(client)

		ctx, cancel := context.WithDeadline(r.Context(), deadline)
		defer cancel()
		h.ServeHTTP(w, r.WithContext(ctx))
	})
}
