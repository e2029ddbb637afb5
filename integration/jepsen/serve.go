package jepsen

import (
	"net/http"
	"os"
	"path"
)

// Handler shows the tests of a store, and their files. No link leads out of root, which is the store's folder.
func (s Store) Handler(root *os.Root) http.Handler {
	mux, files := http.NewServeMux(), http.FileServerFS(root.FS())
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/html; charset=utf-8")
		_ = pages.ExecuteTemplate(w, "store.html", s.Entries()) // the reader has gone
	})
	mux.HandleFunc("GET /", func(w http.ResponseWriter, r *http.Request) {
		if kind := path.Ext(r.URL.Path); kind == ".log" || kind == ".jsonl" { // a browser would download them
			w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		}
		files.ServeHTTP(w, r)
	})
	return mux
}
