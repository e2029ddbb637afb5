package dbcheck

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"

	"go.etcd.io/etcd/client/pkg/v3/types"
)

// maxMessage limits the size of a request or response.
const maxMessage = 4 << 10

var errTooLarge = errors.New("the message is too large for a database comparison")

// A message is a request, a sample or a digest. It is encoded as JSON.
type message interface {
	// valid reports whether a correct member could have sent the message.
	valid() bool
}

// A request is what one member's checker sends to another. The response is a sample (the peer's
// indexes and revisions), or a digest (checksums) if the request has a query.
type request struct {
	Cluster types.ID
	From    types.ID
	To      types.ID
	Query   *query `json:",omitempty"`
}

func (r *request) valid() bool { return r.Query == nil || r.Query.valid() }

func (q *query) valid() bool {
	return q.From >= 0 && q.Revision > 0 && q.Revision-q.From <= recentRevisions
}

func (s *sample) valid() bool {
	ordered := s.Logged <= s.Low && s.Low <= s.High
	return ordered && s.Revision > 0 && s.AuthRevision >= 0
}

func (*digest) valid() bool { return true }

// decode reads a message from r into m, and validates it.
func decode(r io.Reader, m message) error {
	data, err := io.ReadAll(io.LimitReader(r, maxMessage+1))
	if err != nil {
		return err
	}
	if len(data) > maxMessage {
		return errTooLarge
	}

	if err := json.Unmarshal(data, m); err != nil {
		return err
	}
	if !m.valid() {
		return fmt.Errorf("the indexes or revisions in %q are out of range", data)
	}
	return nil
}

// A limitedTransport limits response bodies to maxMessage. etcd's client for HashKV has no limit of its own.
type limitedTransport struct{ next http.RoundTripper }

func (t limitedTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	resp, err := t.next.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	resp.Body = http.MaxBytesReader(nil, resp.Body, maxMessage)
	return resp, nil
}
