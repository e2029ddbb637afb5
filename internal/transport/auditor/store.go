package auditor

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/raftdv/dv/internal/base/durable"
	"github.com/raftdv/dv/internal/base/format"
	"github.com/raftdv/dv/internal/core/audit"
)

// maxFiles bounds the number of evidence files, of which there is one for each exposed member, and
// separately the number of those that name certificates. The oldest file is deleted first.
const maxFiles = 64

// files lists the evidence files, oldest first.
func (s *Service) files() (files []fs.FileInfo) {
	entries, err := os.ReadDir(s.cfg.Dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.cfg.Logger.Warn("cannot list evidence files; make the directory readable", slog.Any("error", err))
	}

	for _, e := range entries {
		if info, err := e.Info(); err == nil && filepath.Ext(e.Name()) == audit.Extension {
			files = append(files, info)
		}
	}

	slices.SortStableFunc(files, func(a, b fs.FileInfo) int { return a.ModTime().Compare(b.ModTime()) })
	return files
}

// load reads the evidence that earlier runs of this member stored. The signing keys in it need no
// further check, because those runs authenticated them.
func (s *Service) load() (all []*audit.Evidence) {
	for _, info := range s.files() {
		file := filepath.Join(s.cfg.Dir, info.Name())
		e, err := readEvidence(file)
		if err != nil {
			s.cfg.Logger.Warn("ignoring unreadable evidence file; other members may have a copy", slog.String("file", file), slog.Any("error", err))
			continue
		}
		if e.Key.Cluster != s.cfg.Owner.Cluster {
			continue
		}

		all = append(all, e)
		r := NewReport(info.ModTime(), new(e.Finding()))
		r.File = file
		s.record(&r)
	}
	return all
}

func readEvidence(file string) (*audit.Evidence, error) {
	b, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	return audit.ParseEvidence(b)
}

// isLater reports whether a later release has written an evidence file. Such a file is neither deleted nor replaced.
func (s *Service) isLater(name string) bool {
	_, err := readEvidence(filepath.Join(s.cfg.Dir, name))
	return errors.Is(err, format.ErrLater)
}

// makeRoom deletes the oldest evidence files of the same kind as e until there is room for another.
func (s *Service) makeRoom(e *audit.Evidence) error {
	files := slices.DeleteFunc(s.files(), func(info fs.FileInfo) bool {
		return strings.HasPrefix(info.Name(), audit.CertificatePrefix) != e.NamesCertificate
	})

	for ; len(files) >= maxFiles; files = files[1:] {
		if s.isLater(files[0].Name()) {
			continue
		}
		if err := durable.Remove(filepath.Join(s.cfg.Dir, files[0].Name())); err != nil {
			return err
		}
	}
	return nil
}

// save writes e to disk and returns the path of the file, or "" if nothing was written.
func (s *Service) save(e *audit.Evidence) string {
	if s.cfg.Dir == "" {
		return ""
	}

	name := e.FileName()
	for s.isLater(name) {
		name = strings.TrimSuffix(name, audit.Extension) + "-new" + audit.Extension
	}

	err := s.makeRoom(e)
	if err == nil {
		err = s.write(name, e.Bytes())
	}
	if err != nil {
		s.cfg.Logger.Error("cannot write the evidence file; copy it from another member", slog.Any("error", err))
		return ""
	}
	return filepath.Join(s.cfg.Dir, name)
}

// jsonVersion is the format of the JSON files in the evidence directory. Only later formats state their version.
const jsonVersion = 1

// readJSON decodes a file of the evidence directory into v.
func (s *Service) readJSON(name string, v any) error {
	file := filepath.Join(s.cfg.Dir, name)
	b, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	if err := format.CheckJSON(b, jsonVersion); err != nil {
		return fmt.Errorf("%s: %w", file, err)
	}
	return json.Unmarshal(b, v)
}

// writeJSON replaces a file of the evidence directory, unless a later release has written it.
func (s *Service) writeJSON(name string, v any) error {
	if err := s.readJSON(name, new(json.RawMessage)); errors.Is(err, format.ErrLater) {
		return err
	}

	b, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return s.write(name, b)
}

// write stores a file in the evidence directory. It creates that directory but not its parent, the
// member directory, which an operator may just have removed.
func (s *Service) write(name string, b []byte) error {
	if err := os.Mkdir(s.cfg.Dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return durable.Write(filepath.Join(s.cfg.Dir, name), b)
}
