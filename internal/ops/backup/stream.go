package backup

import (
	"context"
	"fmt"
	"io"
	"os"

	"github.com/raftdv/dv/internal/ops/adminclient"
	"github.com/raftdv/dv/internal/ops/backupfile"
)

// copyStep is the number of bytes after which a copy notices that it is canceled, and reports its progress.
const copyStep = 1 << 20

// Stream is like [Save], but writes the backup to w. It writes nothing until it has verified the whole backup, in a
// temporary file in the directory opts.Path. It ignores opts.Keep.
func Stream(ctx context.Context, client *adminclient.Client, opts Options, w io.Writer) (*Result, error) {
	if err := requireDirectory("a backup to standard output", opts.Path); err != nil {
		return nil, err
	}
	file, err := backupfile.Create(opts.Path)
	if err != nil {
		return nil, err
	}
	defer file.Discard()

	j := &job{Options: opts, client: client, file: file}
	result, err := j.run(ctx)
	if err != nil {
		return nil, err
	}

	verified, err := os.Open(file.PartialPath())
	if err != nil {
		return nil, err
	}
	defer verified.Close()

	for done := int64(0); done < result.Size; {
		if ctx.Err() != nil {
			return nil, fmt.Errorf("the output is incomplete: %w", ctx.Err())
		}
		n, err := io.CopyN(w, verified, min(copyStep, result.Size-done))
		if err != nil {
			return nil, fmt.Errorf("the output is incomplete: %w: discard it, and check what receives it", err)
		}
		done += n
		j.progress(uint64(done), uint64(result.Size), "written")
	}

	result.Path = "-"
	return result, nil
}
