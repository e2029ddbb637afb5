package network

import (
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"math"
	"net"
	"net/url"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/raftdv/dv/fabric/shm"
	"github.com/raftdv/dv/fabric/udp"
	"github.com/raftdv/dv/fabric/verbs"
	"github.com/raftdv/dv/internal/base/errlist"
)

// Validate returns an error that lists every problem of c and how to fix it. It accesses neither
// the network nor the file system.
func (c Config) Validate() error {
	c = c.WithDefaults()
	return errors.Join(c.checkPeers(), c.checkFabrics(), c.checkShm(), c.checkTimeouts())
}

func (c *Config) checkPeers() error {
	var errs errlist.List
	isMutual := c.TLS != nil && c.TLS.ClientAuth != tls.NoClientCert
	errs.AddIf(c.Verify != nil && !isMutual, "Verify needs the certificates of both ends: set TLS and TLS.ClientAuth")

	for _, id := range slices.Sorted(maps.Keys(c.Peers)) {
		errs.AddIf(id == 0, "Peers contains the ID 0, which is reserved: use IDs from 1")
		_, err := c.ParseURL(c.Peers[id])
		errs.AddIf(err != nil, "Peers[%d]: %w", id, err)
	}
	return errors.Join(errs...)
}

// ParseURL parses the URL of a member. It returns an error unless the URL could be listed in Peers.
func (c Config) ParseURL(text string) (url.URL, error) {
	scheme := "http"
	condition := "TLS is nil"
	if c.TLS != nil {
		scheme = "https"
		condition = "TLS is set"
	}

	u, err := url.Parse(strings.TrimSpace(text))
	if err != nil || u.Scheme != scheme || !isHostPort(u.Host) {
		return url.URL{}, fmt.Errorf("invalid URL %q: use %s://host:port when %s", text, scheme, condition)
	}
	if u.Path != "" {
		return url.URL{}, fmt.Errorf("invalid URL %q: remove the path %q", text, u.Path)
	}
	return *u, nil
}

// isHostPort reports whether address ends with a valid port number.
func isHostPort(address string) bool {
	_, port, err := net.SplitHostPort(address)
	if err != nil {
		return false
	}
	_, err = strconv.ParseUint(port, 10, 16)
	return err == nil
}

func (c *Config) checkFabrics() error {
	var errs errlist.List
	known := KnownFabrics()
	for i, name := range c.Fabrics {
		errs.Require(slices.Contains(known, name), "Fabrics: unknown fabric %q: use any of %v", name, known)
		errs.AddIf(slices.Contains(c.Fabrics[:i], name), "Fabrics: %q is listed twice", name)
	}

	errs.AddIf(c.AdvertiseUDP != "" && !isHostPort(c.AdvertiseUDP), "AdvertiseUDP is %q: use host:port", c.AdvertiseUDP)
	errs.AddIf(c.Priority < 0 || c.Priority > udp.MaxPriority, "Priority is %d: use 0 to %d",
		c.Priority, udp.MaxPriority)

	if err := c.RDMA.Validate(); err != nil {
		errs = append(errs, fmt.Errorf("RDMA: %w", err))
	} else if c.RDMA != (verbs.Device{}) && !slices.Contains(c.Fabrics, FabricVerbs) {
		errs = append(errs, errors.New("RDMA is set but Fabrics does not list verbs: add verbs or unset RDMA"))
	}
	return errors.Join(errs...)
}

func (c *Config) checkShm() error {
	listed := slices.Contains(c.Fabrics, FabricShm)
	switch {
	case c.ShmDir == "" && listed:
		return errors.New("Fabrics: shm requires a directory: set ShmDir")
	case c.ShmDir == "":
		return nil
	case !listed:
		return errors.New("ShmDir is set but Fabrics does not list shm: add shm or unset ShmDir")
	case !filepath.IsAbs(c.ShmDir):
		return fmt.Errorf("ShmDir is %q: use an absolute path", c.ShmDir)
	}

	// The path of a socket is limited, and contains the member's ID.
	longest := shm.Config{Dir: c.ShmDir}
	longest.Self = math.MaxUint64
	return longest.Validate()
}

func (c *Config) checkTimeouts() error {
	var errs errlist.List
	check := func(name string, d time.Duration) {
		errs.AddIf(d < 0, "%s is %v: use a positive duration, or 0 for the default", name, d)
	}

	check("ControlTimeout", c.ControlTimeout)
	check("AckTimeout", c.AckTimeout)
	check("RetryInterval", c.RetryInterval)
	return errors.Join(errs...)
}
