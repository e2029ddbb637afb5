package recovery

import (
	"context"
	"crypto/sha256"
	"io"
	"os"
)

const (
	// A backup is a database followed by its SHA-256. The size of a database is a multiple of sectorSize.
	sectorSize   = 512
	checksumSize = sha256.Size
	// chunkSize is how many bytes are read between two reports of progress.
	chunkSize = 1 << 20
)

// A Progress is told how many bytes of a step are done. The step is a phrase such as "checked".
type Progress func(done, total uint64, step string)

// copy copies the first size bytes of src to dst, and reports that as the given step.
func (p Progress) copy(ctx context.Context, dst io.Writer, src io.ReaderAt, size int64, step string) error {
	buffer := make([]byte, chunkSize)
	for done := int64(0); done < size; {
		if err := ctx.Err(); err != nil {
			return err
		}

		chunk := buffer[:min(chunkSize, size-done)]
		if _, err := src.ReadAt(chunk, done); err != nil {
			return err
		}
		if _, err := dst.Write(chunk); err != nil {
			return err
		}

		done += int64(len(chunk))
		p.report(done, size, step)
	}
	return nil
}

func (p Progress) report(done, total int64, step string) {
	if p != nil {
		p(uint64(done), uint64(total), step)
	}
}

func (p Progress) checksum(ctx context.Context, database io.ReaderAt, size int64) ([]byte, error) {
	hash := sha256.New()
	err := p.copy(ctx, hash, database, size, "checked")
	return hash.Sum(nil), err
}

// appendChecksum turns the database in the first size bytes of the file at path into a backup.
func appendChecksum(ctx context.Context, path string, size int64, progress Progress) error {
	file, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer file.Close()

	sum, err := progress.checksum(ctx, file, size)
	if err != nil {
		return err
	}
	if err := file.Truncate(size); err != nil {
		return err
	}
	if _, err := file.WriteAt(sum, size); err != nil {
		return err
	}
	return file.Close()
}
