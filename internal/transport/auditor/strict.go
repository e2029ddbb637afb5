package auditor

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"

	"go.etcd.io/etcd/client/pkg/v3/tlsutil"

	"github.com/raftdv/dv/fabric"
	"github.com/raftdv/dv/internal/core/audit"
)

// leaderKeysFile holds the certified keys of the peers, without which the receipts in the log are of no
// use after a restart.
const leaderKeysFile = "leader-keys.json"

// CheckStrict returns an error if this member cannot take part in strict mode, because peers with the same
// TLS settings would refuse its key.
func (s *Service) CheckStrict() error {
	if s.cfg.TLS.CertFile == "" || s.cfg.TLS.TrustedCAFile == "" {
		return errors.New("the strict audit requires peer TLS with a certificate of its own for each member: " +
			"set --peer-cert-file, --peer-key-file and --peer-trusted-ca-file")
	}

	if err := s.checkCertificate(s.signer.Key); err != nil {
		return fmt.Errorf("the strict audit cannot use the certificate in %s: %w", s.cfg.TLS.CertFile, err)
	}
	return nil
}

// currentKey implements audit.Config.CurrentKey. etcd reloads its certificate for each connection, so the
// one from the start of this process may have expired or been revoked.
func (s *Service) currentKey() *audit.Key {
	cert, err := s.certificate()
	if err != nil {
		return s.signer.Key // The files are probably being replaced.
	}

	k, err := s.signer.Recertify(cert)
	if err != nil {
		return s.signer.Key
	}
	return k
}

// certifies implements audit.Config.Certifies.
func (s *Service) certifies(k *audit.Key) bool {
	err := s.checkCertificate(k)
	if err != nil {
		s.refusedKeyLog.Do(func() {
			s.cfg.Logger.Warn("refused the signing key of a peer, which therefore cannot lead in strict mode",
				slog.String("remote-peer-id", k.Member.String()), slog.Any("error", err))
		})
	}
	return err == nil
}

// checkCertificate returns an error unless k has a valid certificate for the present URL of its member.
//
// Unlike evidence, the certificate may fit other members too. A member that replaces another on the same
// host must be able to lead, and any member could add a learner with the leader's host in its URL.
func (s *Service) checkCertificate(k *audit.Key) error {
	roots, err := tlsutil.NewCertPool([]string{s.cfg.TLS.TrustedCAFile})
	if err != nil {
		return err
	}
	allows, err := s.policy()
	if err != nil {
		return err
	}

	s.mu.Lock()
	urls := s.members[k.Member]
	s.mu.Unlock()

	return k.Verify(&audit.Roster{
		Cluster: s.cfg.Owner.Cluster,
		URLs:    map[fabric.MemberID][]string{k.Member: urls},
		Roots:   roots,
		Allows:  allows,
	})
}

// loadLeaderKeys returns the keys that earlier runs of this member have accepted.
func (s *Service) loadLeaderKeys() (keys []*audit.Key) {
	if !s.cfg.Strict || s.cfg.Dir == "" {
		return nil
	}

	var saved [][]byte
	err := s.readJSON(leaderKeysFile, &saved)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.cfg.Logger.Warn("cannot read the saved keys of the peers; "+
			"a fork from before this start will be reported without evidence", slog.Any("error", err))
	}

	for _, encoded := range saved {
		if k, err := audit.ParseKey(encoded); err == nil {
			keys = append(keys, k)
		}
	}
	return keys
}

// saveLeaderKeys saves the keys of the peers if they have changed.
func (s *Service) saveLeaderKeys() {
	s.mu.Lock()
	keys := s.unsavedKeys
	s.unsavedKeys = nil
	s.mu.Unlock()

	if keys == nil || s.cfg.Dir == "" {
		return
	}

	saved := make([][]byte, len(keys))
	for i, k := range keys {
		saved[i] = k.Bytes()
	}
	if err := s.writeJSON(leaderKeysFile, saved); err != nil {
		s.cfg.Logger.Warn("cannot save the keys of the peers; "+
			"after a restart, an earlier fork will be reported without evidence", slog.Any("error", err))
	}
}
