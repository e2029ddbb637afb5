package backup

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/raftdv/dv/internal/ops/adminclient"
	"github.com/raftdv/dv/internal/ops/backupfile"
	"github.com/raftdv/dv/internal/ops/dbdiff"
	"github.com/raftdv/dv/internal/ops/survey"
)

// silenceTimeouts is for how many of the client's timeouts a download may stall. A member must first sync its
// database, and starting anew elsewhere wastes what has been received.
const silenceTimeouts = 6

// download replaces the content of the file with a verified snapshot from the endpoint of a candidate, and closes it.
func (j *job) download(ctx context.Context, candidate *survey.Member) (*Result, error) {
	conn, err := j.client.Dial(j.endpointOf(candidate))
	if err != nil {
		return nil, err
	}
	defer conn.Close()

	// A survivor that has answered the survey may need no password.
	token, err := j.login(ctx, conn)
	tryWithout := j.Survivor && errors.Is(err, errNoLogin)
	if err != nil && !tryWithout {
		return nil, err
	}

	p, size, err := j.fetch(adminclient.WithToken(ctx, token), conn, candidate)
	if tryWithout && errors.Is(err, errNotRoot) {
		return nil, errNoLogin
	}
	if err != nil {
		return nil, err
	}

	// A difference may have come to light during the download.
	var later *survey.Assessment
	var asking sync.WaitGroup
	asking.Go(func() { later = j.collector.Observe(ctx) })
	file, err := j.closeFile()
	asking.Wait()

	if err != nil {
		return nil, err
	}
	if err := p.check(file); err != nil {
		return nil, err
	}

	d := cmp.Or(j.doubtAt(p), j.laterDoubt(later, p.member))
	return &Result{
		Cluster:  j.cluster.Cluster,
		Member:   p.member.Member,
		Name:     p.member.Label(),
		Revision: file.Revision,
		Size:     size,
		Doubt:    d.text,
		trust:    d.trust,
	}, nil
}

// fetch writes a snapshot to the file. It returns the position that the snapshot should have, and its size.
func (j *job) fetch(ctx context.Context, conn *grpc.ClientConn, candidate *survey.Member) (position, int64, error) {
	p, err := j.await(ctx, conn, candidate)
	if err != nil {
		return p, 0, err
	}

	if j.written {
		if err := j.file.Reset(); err != nil {
			return p, 0, err
		}
	}
	j.written = true

	size, err := j.receive(ctx, conn, p.member)
	return p, size, err
}

// closeFile closes the file, and then reads its description, which a mounted bucket permits no earlier.
func (j *job) closeFile() (dbdiff.File, error) {
	if err := j.file.Close(); err != nil {
		return dbdiff.File{}, err
	}

	file, err := dbdiff.Describe(j.file.PartialPath())
	if _, unreadable := errors.AsType[*fs.PathError](err); unreadable {
		err = fmt.Errorf("%w to %s, because it cannot be read back: %w: check that file system, or name another destination",
			backupfile.ErrWrite, j.file.Dir(), err)
	}
	return file, err
}

// doubtAt returns the doubt about a snapshot from the connection on which the position was found.
func (j *job) doubtAt(p position) doubt {
	if p.balanced && j.data().hasWorseSource(p.member) {
		return doubt{
			trust: backupfile.Doubtful,
			text:  "a balancer may have taken it from a member with wrong data. To settle that, " + proxyAdvice,
		}
	}
	return j.data().doubtAbout(p.member)
}

// laterDoubt returns the doubt that a later survey casts on a backup from source.
func (j *job) laterDoubt(later *survey.Assessment, source *survey.Member) doubt {
	m := later.Member(source.Member)
	if m == nil || later.Cluster != j.cluster.Cluster {
		return doubt{}
	}

	// The source may be slow to answer now, which says nothing about its data.
	m.State = cmp.Or(m.State, source.State)

	data := dataReport{later.Members}
	if err := data.objection(m); err != nil {
		return doubt{
			trust: backupfile.Doubtful,
			text:  fmt.Sprintf("it is from %s, and now %v. To settle that, repeat the backup", m.Label(), err),
		}
	}
	return data.doubtAbout(m)
}

// receive copies a snapshot to the file, and returns its size. The last part is the SHA-256 of the others.
func (j *job) receive(ctx context.Context, conn *grpc.ClientConn, m *survey.Member) (size int64, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	limit := silenceTimeouts * j.client.Timeout
	silence := time.AfterFunc(limit, func() { cancel(fmt.Errorf("it has sent nothing for %v", limit)) })
	defer silence.Stop()

	stream, err := pb.NewMaintenanceClient(conn).Snapshot(ctx, &pb.SnapshotRequest{})
	if err != nil {
		return 0, cmp.Or(context.Cause(ctx), plain(err))
	}

	hash := sha256.New()
	origin := "from " + m.Label()
	var last []byte
	for {
		part, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return 0, cmp.Or(context.Cause(ctx), plain(err))
		}

		silence.Stop() // A slow destination is not the member's fault.
		hash.Write(last)
		last = part.GetBlob()
		if err := j.store(part, size); err != nil {
			return 0, err
		}
		size += int64(len(last))
		j.progress(uint64(size), uint64(size)+part.GetRemainingBytes(), origin)
		silence.Reset(limit)
	}

	if !bytes.Equal(hash.Sum(nil), last) {
		return 0, errors.New("its snapshot does not match its SHA-256: check the memory of both machines, and any proxy")
	}
	return size, nil
}

// store writes the part of a snapshot that begins at an offset, unless that would starve a member.
func (j *job) store(part *pb.SnapshotResponse, offset int64) (err error) {
	blob := part.GetBlob()
	switch end := offset + int64(len(blob)); {
	case offset == 0:
		err = j.room.check(uint64(end) + part.GetRemainingBytes())
	case offset/measureAfter != end/measureAfter:
		// A file system may have allocated the rest already, so that must not be counted again.
		err = j.room.check(0)
	}

	if err == nil {
		_, err = j.file.Write(blob)
	}
	return err
}
