package bootstrap

import (
	"encoding/hex"
	"net/http"
)

// instanceHeader carries the random per-process IDs of the client and the server in a request made
// by FindDuplicate.
const instanceHeader = "X-Dv-Instance"

// FindDuplicate probes the given URLs of this member, and returns the first one at which another
// process with the same member ID responds. That happens when a data directory was copied.
// FindDuplicate returns "" if only this process responds, or none does.
func (l *Local) FindDuplicate(urls URLs) string {
	own := hex.EncodeToString(l.instance)
	for _, u := range urls {
		u.Path = Path
		req, err := http.NewRequestWithContext(l.ctx, http.MethodGet, u.String(), nil)
		if err != nil {
			continue // Skip a malformed URL, because peers cannot use it either.
		}
		req.Header.Set(clusterHeader, formatID(l.cfg.Cluster))
		req.Header.Set(toHeader, l.cfg.ID.String())
		req.Header.Set(instanceHeader, own)

		resp, err := l.dialer.RoundTrip(req)
		if err != nil {
			continue
		}
		resp.Body.Close()

		if other := resp.Header.Get(instanceHeader); other != "" && other != own {
			u.Path = ""
			return u.String()
		}
	}
	return ""
}

// serveDuplicateProbe responds to a request made by FindDuplicate, and reports whether r was such a
// request.
func (l *Local) serveDuplicateProbe(w http.ResponseWriter, r *http.Request) bool {
	if r.Header.Get(instanceHeader) == "" {
		return false
	}

	// Another member may have taken over the URL, and is no duplicate.
	if r.Header.Get(clusterHeader) == formatID(l.cfg.Cluster) && r.Header.Get(toHeader) == l.cfg.ID.String() {
		w.Header().Set(instanceHeader, hex.EncodeToString(l.instance))
	}
	w.WriteHeader(http.StatusNoContent)
	return true
}
