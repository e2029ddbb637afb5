package bootstrap

import (
	"net/url"
	"slices"
	"sync"

	"go.etcd.io/etcd/client/pkg/v3/types"
)

// urlPicker selects one of a peer's URLs, and advances to the next when that URL is unreachable.
type urlPicker struct {
	mu     sync.Mutex // guards the fields below
	urls   types.URLs
	picked int
}

func (u *urlPicker) update(urls types.URLs) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.urls, u.picked = urls, 0
}

func (u *urlPicker) pick() url.URL {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.urls[u.picked]
}

func (u *urlPicker) unreachable(bad url.URL) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.urls[u.picked] == bad {
		u.picked = (u.picked + 1) % len(u.urls)
	}
}

func (u *urlPicker) has(one url.URL) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return slices.Contains(u.urls, one)
}

func (u *urlPicker) all() []string {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.urls.StringSlice()
}

func usesTLS(urls ...url.URL) bool {
	return slices.ContainsFunc(urls, func(u url.URL) bool { return u.Scheme == "https" || u.Scheme == "unixs" })
}
