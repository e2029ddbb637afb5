package adminclient

import (
	"fmt"
	"net/url"
	"slices"
	"strings"
)

// setEndpoints validates the endpoints of cfg, and stores them with a scheme and without a user or password. Commands
// therefore print them freely.
func (c *Client) setEndpoints(cfg Config) error {
	// A comma in a password splits its URL, so any endpoint may then hold a part of it.
	hasUsers := slices.ContainsFunc(cfg.Endpoints, mayHaveUser)

	c.Endpoints = nil // The caller's slice must not change.
	c.urlUsers = map[string]*url.Userinfo{}
	for i, given := range cfg.Endpoints {
		endpoint := withScheme(given, cfg)
		scheme, _, _ := strings.Cut(endpoint, ":")
		valid := slices.Contains([]string{"http", "https", "unix"}, scheme)

		if hasUsers && scheme != "unix" {
			u, err := url.Parse(endpoint)
			malformed := !valid || err != nil
			userWithoutScheme := mayHaveUser(given) && given != endpoint
			userRemains := mayHaveUser(WithoutUser(endpoint))
			if malformed || userWithoutScheme || userRemains {
				return fmt.Errorf("invalid endpoint number %d, which is not shown because it may contain a password: "+
					"use http://host:port or https://host:port, and --user to log in to etcd", i+1)
			}

			endpoint = WithoutUser(endpoint)
			if u.User != nil {
				c.urlUsers[endpoint] = u.User
			}
		}

		if !valid {
			return fmt.Errorf("invalid endpoint %s: use http://, https://, unix:// or host:port", endpoint)
		}
		c.Endpoints = append(c.Endpoints, endpoint)
	}
	return nil
}

func mayHaveUser(endpoint string) bool { return !isSocket(endpoint) && strings.Contains(endpoint, "@") }

func isSocket(endpoint string) bool { return strings.HasPrefix(endpoint, "unix://") }

// WithoutUser returns a valid URL without its user and password. It returns any other text unchanged.
func WithoutUser(endpoint string) string {
	u, err := url.Parse(endpoint)
	if err != nil || u.User == nil || isSocket(endpoint) {
		return endpoint
	}

	u.User = nil
	return u.String()
}

// withScheme adds a scheme to an endpoint that has none: https if any TLS option is set, otherwise
// http.
func withScheme(endpoint string, cfg Config) string {
	switch {
	case strings.Contains(endpoint, "://"):
		return endpoint
	case cfg.hasTLSFiles() || cfg.SkipVerify:
		return "https://" + endpoint
	}
	return "http://" + endpoint
}

// HasCredentials reports whether c may be able to read what other users of this machine cannot: it has a password or
// a client certificate, or uses a Unix socket, which file permissions protect.
func (c *Client) HasCredentials() bool {
	return c.User != "" || c.TLS.CertFile != "" || len(c.urlUsers) > 0 || slices.ContainsFunc(c.Endpoints, isSocket)
}
