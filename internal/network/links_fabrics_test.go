package network

import (
	"crypto/tls"
	"errors"
	"net/url"
	"strings"
	"testing"

	"github.com/raftdv/dv/internal/network/session"
)

func TestCipherSuitesRestrictOnlyFabricsThatEncrypt(t *testing.T) {
	const (
		aes128 = tls.TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256
		aes256 = tls.TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384
		cbc    = tls.TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA
	)
	for _, c := range []struct {
		fabric string
		suites []uint16
		want   error
	}{
		{fabric: FabricUDP},
		{fabric: FabricUDP, suites: []uint16{aes256, aes128}},
		{fabric: FabricUDP, suites: []uint16{aes256, cbc}, want: errCipherPolicy},
		{fabric: FabricVerbs, suites: []uint16{aes256}, want: errCipherPolicy},
		{fabric: FabricShm, suites: []uint16{aes256}},
	} {
		if err := checkCipher(c.fabric, c.suites); !errors.Is(err, c.want) {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}

func TestShmConfigIsValidated(t *testing.T) {
	for name, c := range map[string]struct {
		config Config
		want   string
	}{
		"none":         {Config{}, ""},
		"default":      {Config{ShmDir: "/run/dv"}, ""},
		"alone":        {Config{ShmDir: "/run/dv", Fabrics: []string{FabricShm}}, ""},
		"no directory": {Config{Fabrics: []string{FabricShm, FabricUDP}}, "set ShmDir"},
		"not listed":   {Config{ShmDir: "/run/dv", Fabrics: []string{FabricUDP}}, "add shm"},
		"unknown":      {Config{Fabrics: []string{"carrier pigeon"}}, "unknown fabric"},
		"relative":     {Config{ShmDir: "dv"}, "absolute"},
		"too long":     {Config{ShmDir: "/" + strings.Repeat("x", 100)}, "too long"},
	} {
		err := c.config.Validate()
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: Validate() = %v, want %q", name, err, c.want)
		}
	}
	if got := (Config{ShmDir: "/x"}).WithDefaults().Fabrics; got[0] != FabricShm {
		t.Errorf("default fabrics with ShmDir = %v, want shm first", got)
	}
}

// linksOpenUDP returns the error of opening the udp fabric.
func linksOpenUDP(cfg Config, server Server) error {
	l := &Links{cfg: cfg, server: server.withDefaults(nil)}
	l.program.Identity = Identity{ID: 1, Incarnation: 1}
	l.fabrics = []*Fabric{{Name: FabricUDP}}
	defer l.closeFabrics()
	return l.openSession(l.fabrics[0], linksHandler{})
}

// Both Config.Validate and the udp port reject a priority that is out of range.
func TestInvalidPriorityIsRejected(t *testing.T) {
	cfg := Config{ListenUDP: "127.0.0.1:0", Priority: 16}
	if err := cfg.Validate(); err == nil || !strings.Contains(err.Error(), "Priority is 16") {
		t.Errorf("Validate() = %v, want an error about Priority", err)
	}
	if err := linksOpenUDP(cfg, Server{}); err == nil || !strings.Contains(err.Error(), "Priority is 16") {
		t.Errorf("openSession() = %v, want an error about Priority", err)
	}
}

func TestUDPIsNotOpenedBehindProxy(t *testing.T) {
	server := Server{URLs: []url.URL{{Scheme: "http", Host: "127.0.0.1:2"}}, Addresses: []string{"127.0.0.1:1"}}
	if err := linksOpenUDP(Config{}, server); !errors.Is(err, session.ErrForwarded) {
		t.Errorf("openSession() = %v, want ErrForwarded", err)
	}
}
