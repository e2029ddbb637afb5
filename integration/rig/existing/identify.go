package existing

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"regexp"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"

	"github.com/raftdv/dv/internal/base/printable"
)

// identifyAttempts bounds the searches of a member's log, because etcd may apply an entry before it has saved it.
const identifyAttempts = 3

// findLogs is a script that only reads. Its argument is Commands.PID. It prints a line for that process, and for
// each of its descendants, that has segments of a write-ahead log open. The line says whether the last two
// segments contain $MARKER, and has the first bytes and the path of the last one.
const findLogs = `root=$(
%s
) || { echo "the script pid has failed: $root"; exit 1; }
case $root in '' | 0* | *[!0-9]*) echo "the script pid has printed '$root', which is no process ID"; exit 1 ;; esac
[ -r /proc/$root/fd ] || { echo "cannot list the files of process $root: run the shell on its host, as root"; exit 1; }

family() {
  echo $1
  for child in $(grep -ls "^PPid:[[:space:]]*$1\$" /proc/[0-9]*/status | cut -d / -f 3); do family $child; done
}
segments() {
  ls -l /proc/$1/fd 2>/dev/null |
    sed -n 's|.* \([0-9]*\) -> .*/\([0-9a-f]\{16\}-[0-9a-f]\{16\}\.wal\)$|\2 \1|p' |
    sort -u -k 1,1 | cut -d ' ' -f 2
}

for process in $(family $root); do
  last=
  marked=false
  for descriptor in $(segments $process | tail -n 2); do
    last=/proc/$process/fd/$descriptor
    if grep -qF "$MARKER" $last; then marked=true; fi
  done
  [ -n "$last" ] || continue
  echo "write-ahead log: $process $marked $(od -An -v -tx1 -N128 $last | tr -d ' \n') $(readlink $last)"
done`

// logLine matches the lines of findLogs. The output may also contain warnings of ssh or sudo.
var logLine = regexp.MustCompile(`(?m)^write-ahead log: (\d+) (true|false) ([0-9a-f]+) (.*)/[^/\n]*$`)

// errNotMarked is returned for a log that has the right member ID, but lacks the marker.
var errNotMarked = errors.New("it has the member's ID, but belongs to another cluster, such as a copy")

// identify proves that the process on which the faults of a host act, with its descendants, runs the host's member
// and no other. It returns a description of the member's process.
//
// Addresses prove nothing, because ports can be forwarded. Nor do names and IDs, which are equal in clusters
// that were started with equal flags. So identify sends a request with a random key through the member, and
// looks for that key in the write-ahead log that the process has open. The log's header then names the member.
func (c *Control) identify(ctx context.Context, h *host, prefix string) (process string, err error) {
	vars := maps.Clone(h.vars)
	vars["MARKER"] = prefix + rand.Text()

	for range identifyAttempts {
		if err := h.member.mark(ctx, vars["MARKER"]); err != nil {
			return "", fmt.Errorf("write through the member: %w", err)
		}
		output, runErr := c.plan.Commands.run(fmt.Sprintf(findLogs, c.plan.Commands.PID), vars)
		if runErr != nil {
			return "", runErr
		}

		process, err = checkLogs(output, h.member.id)
		if !errors.Is(err, errNotMarked) {
			break
		}
	}
	return process, err
}

// mark adds a key to the members' logs by deleting it, which changes no data. It returns once this member has
// applied the request.
func (m *Member) mark(ctx context.Context, key string) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	_, err := m.allKeys.Delete(ctx, key)
	return err
}

// checkLogs fails unless the output of findLogs lists only the marked log of the given member.
func checkLogs(output string, member uint64) (process string, err error) {
	logs := logLine.FindAllStringSubmatch(output, -1)
	if len(logs) == 0 {
		return "", errors.New("the script pid names a process that is not etcd, and has not started one: " +
			"if it only controls a container, act on the container, as docker.yaml does")
	}
	if len(logs) > 1 {
		return "", fmt.Errorf("the script pid names a process that runs %d members, not one", len(logs))
	}

	pid, marked, head, dir := logs[0][1], logs[0][2], logs[0][3], logs[0][4]
	process = fmt.Sprintf("process %s, whose log is in %s", pid, printable.Line(dir))

	owner, err := ownerOf(head)
	switch {
	case err != nil:
		err = fmt.Errorf("decode the log's header: %w", err)
	case owner != member:
		err = fmt.Errorf("it is the member %x, not %x", owner, member)
	case marked != "true":
		err = errNotMarked
	default:
		return process, nil
	}
	return "", fmt.Errorf("they would hit %s: %w", process, err)
}

// ownerOf returns the member ID in the first bytes of a segment, which are given in hexadecimal. Each segment
// begins with a record that holds a checksum, and one that holds the IDs.
func ownerOf(head string) (uint64, error) {
	data, err := hex.DecodeString(head)
	if err != nil {
		return 0, err
	}
	_, data = cutRecord(data)
	encoded, _ := cutRecord(data)

	var record walpb.Record
	if err := proto.Unmarshal(encoded, &record); err != nil {
		return 0, err
	}
	var metadata etcdserverpb.Metadata
	if err := proto.Unmarshal(record.GetData(), &metadata); err != nil {
		return 0, err
	}
	if metadata.GetNodeID() == 0 {
		return 0, errors.New("it has no member ID")
	}
	return metadata.GetNodeID(), nil
}

// cutRecord splits off the first record of a segment. It returns nothing if the record is incomplete. A record
// follows a word whose low half is its length, and is padded to a whole number of words.
func cutRecord(data []byte) (record, rest []byte) {
	const word = 8
	if len(data) < word {
		return nil, nil
	}

	length := int(binary.LittleEndian.Uint32(data))
	padded := (length + word - 1) / word * word
	data = data[word:]
	if len(data) < padded {
		return nil, nil
	}
	return data[:length], data[padded:]
}
