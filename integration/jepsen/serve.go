package jepsen

import (
	"net/http"
	"os"
	"path"
)

// Handler returns a handler that lists the tests of the store and serves their files. The root
// argument must be the store's directory. Symbolic links that lead outside of it are not followed.
func (s Store) Handler(root *os.Root) http.Handler {
	mux, files := http.NewServeMux(), http.FileServerFS(root.FS())
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/html; charset=utf-8")
		// An error means that the client has disconnected.
		_ = pages.ExecuteTemplate(w, "store.html", s.Entries())
	})
	mux.HandleFunc("GET /", func(w http.ResponseWriter, r *http.Request) {
		// Without this header, a browser would download the file.
		if kind := path.Ext(r.URL.Path); kind == ".log" || kind == ".jsonl" {
			w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		}
		files.ServeHTTP(w, r)
	})
	return mux
}
