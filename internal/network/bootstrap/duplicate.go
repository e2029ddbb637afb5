package bootstrap

import (
	"context"
	"encoding/hex"
	"net/http"
	"net/url"

	"github.com/raftdv/dv/fabric"
)

// instanceHeader carries the random per-process IDs of the client and the server in a request made
// by askInstance.
const instanceHeader = "X-Dv-Instance"

// FindDuplicate probes the given URLs of this member, and returns the first one at which another
// process with the same member ID responds. That happens when a data directory was copied.
// FindDuplicate returns "" if only this process responds, or none does.
func (l *Local) FindDuplicate(urls URLs) string {
	own := hex.EncodeToString(l.instance)
	for _, u := range urls {
		resp, err := l.askInstance(l.ctx, l.cfg.ID, u)
		if err != nil {
			continue
		}

		if other := resp.Header.Get(instanceHeader); other != "" && other != own {
			u.Path = ""
			return u.String()
		}
	}
	return ""
}

// askInstance asks the server at u which process of the given member it is. The request has a connection to
// itself, and causes no log message at any server. The body of the response is already closed.
func (l *Local) askInstance(ctx context.Context, member fabric.MemberID, u url.URL) (*http.Response, error) {
	u.Path = Path
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, u.String(), nil)
	if err != nil {
		return nil, err
	}
	req.Close = true
	req.Header.Set(clusterHeader, formatID(l.cfg.Cluster))
	req.Header.Set(toHeader, formatID(uint64(member)))
	req.Header.Set(instanceHeader, hex.EncodeToString(l.instance))

	resp, err := l.dialer.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	resp.Body.Close()
	return resp, nil
}

// serveDuplicateProbe responds to a request made by askInstance, and reports whether r was such a
// request.
func (l *Local) serveDuplicateProbe(w http.ResponseWriter, r *http.Request) bool {
	if r.Header.Get(instanceHeader) == "" {
		return false
	}

	// Another member may have taken over the URL, and is no duplicate.
	sameCluster := r.Header.Get(clusterHeader) == formatID(l.cfg.Cluster)
	if sameCluster && r.Header.Get(toHeader) == formatID(uint64(l.cfg.ID)) {
		w.Header().Set(instanceHeader, hex.EncodeToString(l.instance))
	}
	w.WriteHeader(http.StatusNoContent)
	return true
}
