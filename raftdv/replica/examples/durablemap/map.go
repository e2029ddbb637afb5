package durablemap

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/gob"
	"fmt"
	"io"
	"maps"
	"os"
	"strconv"

	"github.com/raftdv/dv/raftdv/replica"
)

// A Map is one member's copy of the map. The replica's methods Add, Promote and Remove change the members.
type Map struct {
	*replica.Replica[result]
	state state
}

// Open starts a member. The PEM files hold its certificate, its key, and the authority that certifies all members.
func Open(cfg replica.Config, certFile, keyFile, authorityFile string) (*Map, error) {
	cert, err := tls.LoadX509KeyPair(certFile, keyFile)
	if err != nil {
		return nil, err
	}
	pem, err := os.ReadFile(authorityFile)
	if err != nil {
		return nil, err
	}
	authority := x509.NewCertPool()
	if !authority.AppendCertsFromPEM(pem) {
		return nil, fmt.Errorf("%s contains no certificate", authorityFile)
	}
	cfg.Network.TLS = &tls.Config{
		Certificates: []tls.Certificate{cert},
		RootCAs:      authority,
		ClientCAs:    authority,
		ClientAuth:   tls.RequireAndVerifyClientCert,
	}

	m := &Map{state: state{}}
	m.Replica, err = replica.Open(cfg, m.state)
	if err != nil {
		return nil, err
	}
	return m, nil
}

// Put sets the value of key, and returns the previous one.
func (m *Map) Put(ctx context.Context, key, value string) (previous string, err error) {
	r, err := m.Propose(ctx, []byte(strconv.Quote(key)+value))
	return r.previous, cmp.Or(err, r.rejection)
}

// Get returns the latest value of key.
func (m *Map) Get(ctx context.Context, key string) (value string, err error) {
	err = m.Read(ctx, func() { value = m.state[key] })
	return value, err
}

// state is the state machine. A command is a quoted key, followed by its value.
type state map[string]string

// A result also reports an invalid command, because an error of Apply would stop every member.
type result struct {
	previous  string
	rejection error
}

func (s state) Apply(_ uint64, command []byte) (result, error) {
	quoted, err := strconv.QuotedPrefix(string(command))
	if err != nil {
		return result{rejection: fmt.Errorf("the command has no quoted key: %w", err)}, nil
	}

	key, _ := strconv.Unquote(quoted)
	previous := s[key]
	s[key] = string(command[len(quoted):])
	return result{previous: previous}, nil
}

func (s state) Save() func(io.Writer) error {
	frozen := maps.Clone(s)
	return func(w io.Writer) error { return gob.NewEncoder(w).Encode(frozen) }
}

func (s state) Restore(r io.Reader) error {
	clear(s)
	return gob.NewDecoder(r).Decode(&s)
}
