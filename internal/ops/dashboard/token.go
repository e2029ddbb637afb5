package dashboard

import (
	"crypto/rand"
	"crypto/subtle"
	"errors"
	"fmt"
	"net/http"
	"os"
	"regexp"
	"strings"
)

// validToken matches the tokens that are long enough not to be guessed, and need no escaping in a URL.
var validToken = regexp.MustCompile(`^[A-Za-z0-9_-]{22,}$`)

// chooseToken returns the token that requests must present, or "" if they need none. path is Config.TokenFile.
func chooseToken(path string, hasCredentials bool) (string, error) {
	switch {
	case path != "":
		return storedToken(path)
	case hasCredentials:
		return rand.Text(), nil
	}
	return "", nil
}

// storedToken returns the token in a file. If that does not exist, it is created with a random token.
func storedToken(path string) (string, error) {
	text, err := os.ReadFile(path)
	if errors.Is(err, os.ErrNotExist) {
		text = []byte(rand.Text() + "\n")
		err = os.WriteFile(path, text, 0o600)
	}
	if err != nil {
		return "", fmt.Errorf("dashboard: --token-file: %w", err)
	}

	token := strings.TrimSpace(string(text))
	if !validToken.MatchString(token) {
		return "", fmt.Errorf("dashboard: --token-file: %s must hold at least 22 letters, digits, - or _: "+
			"delete it to get a random token", path)
	}
	return token, nil
}

// requireToken serves next below the path /token/, and nothing else. The page uses only relative URLs, so all its
// requests carry the token. A cookie would also be sent to the other ports of the host, where other users may listen.
func requireToken(token string, next http.Handler) http.Handler {
	next = http.StripPrefix("/"+token, next)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		given, _, hasSlash := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
		switch {
		case subtle.ConstantTimeCompare([]byte(given), []byte(token)) != 1:
			http.Error(w, "the URL lacks the dashboard's token: open the one that the dashboard printed when it started",
				http.StatusForbidden)
		case !hasSlash:
			// http.Redirect would make the path absolute, and thus drop the prefix of a proxy.
			w.Header().Set("Location", token+"/")
			w.WriteHeader(http.StatusFound)
		default:
			next.ServeHTTP(w, r)
		}
	})
}
