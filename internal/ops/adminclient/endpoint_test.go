package adminclient

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestEndpointsAndErrorsContainNoPassword(t *testing.T) {
	for list, want := range map[string]string{
		"http://u:secret@a:1,b:2":       "[http://a:1 http://b:2]",
		"https://u:secret@secret@a:1/p": "[https://a:1/p]",
		"http://secret@a:1":             "[http://a:1]",
		"unix:///run/etcd@1.sock":       "[unix:///run/etcd@1.sock]",
		"u:secret@a:1":                  "number 1",
		"ftp://u:secret@a:1":            "number 1",
		"a:1,http://u:secret%zz@b:2":    "number 2",
		"http://u:secret/secret@a:1":    "number 1",
		"http://u:1/secret@a:1":         "number 1",
		"http://u:1#secret@a:1":         "number 1",
		"http://u:secret,secret@a:1":    "number 1",
		"http://u:1,secret@a:1":         "number 2",
	} {
		c, err := New(Config{Endpoints: strings.Split(list, ",")})
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprint(c.Endpoints)
			c.Close()
		}
		if !strings.Contains(got, want) || strings.Contains(got, "secret") {
			t.Errorf("%s: got %s, want %s without the password", list, got, want)
		}
	}
}

func TestUserOfAURLIsSentOnlyToThatEndpoint(t *testing.T) {
	echo := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		user, password, _ := r.BasicAuth()
		fmt.Fprint(w, user, ":", password)
	})
	proxy := httptest.NewServer(echo)
	defer proxy.Close()
	member := httptest.NewServer(echo)
	defer member.Close()

	c, err := New(Config{Endpoints: []string{strings.Replace(proxy.URL, "//", "//u:secret@", 1), member.URL}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	for i, want := range []string{"u:secret", ":"} {
		if got, err := c.Get(t.Context(), c.Endpoints[i], "/"); string(got) != want {
			t.Errorf("Get(%s) sent %q, %v, want %q", c.Endpoints[i], got, err, want)
		}
	}
}
