package recovery

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"os"
)

// A source is a backup that is being restored. What it says of itself is unchecked until verify has succeeded.
type source struct {
	*summary
	file     *os.File
	info     os.FileInfo
	checksum []byte
}

// openSource reads a few pages of the backup at path. The caller must close its file.
func openSource(ctx context.Context, path string) (*source, error) {
	info, err := os.Stat(path)
	switch {
	case err != nil:
		return nil, fmt.Errorf("%w: copy the backup to this host", err)
	case !info.Mode().IsRegular():
		return nil, fmt.Errorf("%s is not a regular file: name the file of one backup", path)
	case info.Size() <= checksumSize || info.Size()%sectorSize != checksumSize:
		return nil, fmt.Errorf("%s does not end with a checksum, so it is no backup, or is incomplete, compressed or "+
			"encrypted: if it is a member's database, run 'etcd-dv save' on that member's data directory", path)
	}

	s := &source{info: info, checksum: make([]byte, checksumSize)}
	if s.file, err = os.Open(path); err != nil {
		return nil, fmt.Errorf("%w: run this as root, or as the owner of the backup", err)
	}

	_, err = s.file.ReadAt(s.checksum, info.Size()-checksumSize)
	if err == nil {
		s.summary, err = summarize(path)
	}
	if err != nil {
		defer s.file.Close()
		return nil, cmp.Or(s.verify(ctx, nil), err)
	}
	return s, nil
}

// verify returns an error unless the backup matches its checksum, and its structure is intact.
func (s *source) verify(ctx context.Context, progress Progress) error {
	damage := make(chan error, 1)
	go func() { damage <- checkPages(s.file.Name()) }()

	sum, err := progress.checksum(ctx, s.file, s.info.Size()-checksumSize)
	if err != nil {
		return err
	}
	if !bytes.Equal(sum, s.checksum) {
		return fmt.Errorf("%s does not match its checksum: copy it again, or restore another backup", s.file.Name())
	}

	if err := <-damage; err != nil {
		return fmt.Errorf("%w: restore another backup", err)
	}
	return nil
}

// checkUnchanged returns an error if the backup's path may no longer lead to what was verified.
func (s *source) checkUnchanged() error {
	info, err := os.Stat(s.file.Name())
	if err == nil && (info.Size() != s.info.Size() || !info.ModTime().Equal(s.info.ModTime())) {
		return fmt.Errorf("%s has changed during the restore: wait until it is complete", s.file.Name())
	}
	return err
}
