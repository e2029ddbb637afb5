package dashboard

import (
	"embed"
	"encoding/json"
	"io/fs"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"time"
)

//go:embed page
var page embed.FS

// contentSecurityPolicy allows the page to load only its own files, and forbids scripts to turn
// strings into HTML.
const contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; " +
	"img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'"

func (d *Dashboard) handler() http.Handler {
	files, _ := fs.Sub(page, "page") // cannot fail for a valid path
	mux := http.NewServeMux()
	mux.Handle("GET /", http.FileServerFS(files))
	mux.HandleFunc("GET /view", d.serveView)

	var routes http.Handler = mux
	if d.HasToken() {
		routes = requireToken(d.token, mux)
	}

	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("Content-Security-Policy", contentSecurityPolicy)
		h.Set("Cross-Origin-Resource-Policy", "same-origin")
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("Referrer-Policy", "no-referrer")
		h.Set("Cache-Control", "no-store")

		if !d.allowsHost((&url.URL{Host: r.Host}).Hostname()) {
			http.Error(w, "host name not allowed: open the dashboard by IP address, or start it with --allow-host",
				http.StatusMisdirectedRequest)
			return
		}
		routes.ServeHTTP(w, r)
	})
}

// allowsHost reports whether host is an IP address or an allowed name. Rejecting other names
// prevents DNS rebinding, with which a web site could read the dashboard through the user's
// browser.
func (d *Dashboard) allowsHost(host string) bool {
	_, err := netip.ParseAddr(host)
	return err == nil || slices.ContainsFunc(d.hosts, func(h string) bool { return strings.EqualFold(h, host) })
}

func (d *Dashboard) serveView(w http.ResponseWriter, r *http.Request) {
	window, err := time.ParseDuration(r.URL.Query().Get("window"))
	if err != nil || window < PollInterval || window > history {
		http.Error(w, "window must be a duration between 1s and 1h", http.StatusBadRequest)
		return
	}

	d.mu.Lock()
	d.lastViewed = time.Now()
	v := d.model.View(d.lastViewed, window)
	d.mu.Unlock()

	// The view is a copy, so a slow browser does not hold the lock.
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(v)
}
