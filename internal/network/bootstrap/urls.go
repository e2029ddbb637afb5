package bootstrap

import (
	"net/url"
	"slices"
	"strings"
	"sync"
)

// URLs lists the URLs of one member.
type URLs []url.URL

// Strings returns the URLs as text.
func (us URLs) Strings() []string {
	texts := make([]string, 0, len(us))
	for _, u := range us {
		texts = append(texts, u.String())
	}
	return texts
}

// String returns the URLs separated by commas.
func (us URLs) String() string { return strings.Join(us.Strings(), ",") }

// urlPicker selects one of a peer's URLs, and advances to the next when that URL is unreachable.
type urlPicker struct {
	mu     sync.Mutex // guards the fields below
	urls   URLs
	picked int
}

func (u *urlPicker) update(urls URLs) {
	u.mu.Lock()
	defer u.mu.Unlock()

	u.urls = urls
	u.picked = 0
}

func (u *urlPicker) pick() url.URL {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.urls[u.picked]
}

// fromPicked returns all URLs, beginning with the one that pick returns.
func (u *urlPicker) fromPicked() URLs {
	u.mu.Lock()
	defer u.mu.Unlock()
	return slices.Concat(u.urls[u.picked:], u.urls[:u.picked])
}

func (u *urlPicker) unreachable(bad url.URL) {
	u.mu.Lock()
	defer u.mu.Unlock()

	// Concurrent dials may report the same URL, and must not skip the next one.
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
	return u.urls.Strings()
}

func usesTLS(urls ...url.URL) bool {
	return slices.ContainsFunc(urls, func(u url.URL) bool { return u.Scheme == "https" || u.Scheme == "unixs" })
}
