package ordered

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"

	"github.com/raftdv/dv/internal/base/durable"
)

// A journal's file consists of journalSectors sectors, each with these little-endian fields:
//
//	checksum (4): CRC-32C of the rest of the sector, with the sector's number as the initial value
//	epoch (8): the use of the file in which the sector was written, or 0 if it has not been used
//	first (2), count (2): the sectors of the write to which this one belongs
//	data (496), padded with zeros
//
// A loss of power leaves each sector either as it was or as it was written, as package logstore also assumes.
// An interrupted write therefore leaves valid sectors of an earlier epoch, and a wrong checksum always means damage.
const (
	sectorSize   = 512
	sectorHeader = 16
	sectorData   = sectorSize - sectorHeader
)

// journalSectors is small, because all messages wait while the store takes the contents of a full journal.
const journalSectors = 512

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// A sectorLabel is the header of a sector, without its checksum.
type sectorLabel struct {
	epoch uint64
	first int
	count int
}

// A journalWriter stores a sequence of writes in a file of fixed size. Since they overwrite existing blocks,
// each costs one sync without any change of the file system's metadata.
type journalWriter struct {
	file  *os.File
	epoch uint64
	next  int // the first sector that this epoch has not used
	buf   []byte
}

// createJournal creates or replaces a journal, and makes it survive a loss of power. The caller must
// call restart before the first write.
func createJournal(path string) (*journalWriter, error) {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return nil, err
	}

	j := &journalWriter{file: file}
	if err := j.format(); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return j, nil
}

func (j *journalWriter) format() error {
	// After one large write, Linux would cache the file in large pieces, which make small writes slower.
	const sectorsPerPage = 4096 / sectorSize
	for number := range journalSectors {
		j.buf = appendSector(j.buf, number, sectorLabel{}, nil)
		if (number+1)%sectorsPerPage != 0 {
			continue
		}

		if _, err := j.file.Write(j.buf); err != nil {
			return err
		}
		j.buf = j.buf[:0]
	}

	if err := j.file.Sync(); err != nil {
		return err
	}
	return durable.SyncDir(filepath.Dir(j.file.Name()))
}

// restart begins a new epoch, whose writes overwrite the earlier ones. The caller must store the epoch
// before the next write.
func (j *journalWriter) restart() (epoch uint64) {
	j.epoch = rand.Uint64() | 1
	j.next = 0
	return j.epoch
}

func sectorsFor(size int) int { return (size + sectorData - 1) / sectorData }

// fits reports whether the current epoch has space for a write of the given size.
func (j *journalWriter) fits(size int) bool { return j.next+sectorsFor(size) <= journalSectors }

// write adds data, which must fit and must not be empty, and syncs it.
func (j *journalWriter) write(data []byte) error {
	label := sectorLabel{epoch: j.epoch, first: j.next, count: sectorsFor(len(data))}
	j.buf = j.buf[:0]
	for part := range slices.Chunk(data, sectorData) {
		j.buf = appendSector(j.buf, j.next, label, part)
		j.next++
	}

	if _, err := j.file.WriteAt(j.buf, int64(label.first)*sectorSize); err != nil {
		return err
	}
	return syncData(j.file)
}

func appendSector(dst []byte, number int, label sectorLabel, data []byte) []byte {
	dst = append(dst, make([]byte, sectorSize)...)
	sector := dst[len(dst)-sectorSize:]

	le := binary.LittleEndian
	le.PutUint64(sector[4:], label.epoch)
	le.PutUint16(sector[12:], uint16(label.first))
	le.PutUint16(sector[14:], uint16(label.count))
	copy(sector[sectorHeader:], data)
	le.PutUint32(sector, sectorChecksum(number, sector))
	return dst
}

func sectorChecksum(number int, sector []byte) uint32 {
	return crc32.Update(uint32(number), castagnoli, sector[crc32.Size:])
}

// parseJournal returns the complete writes of an epoch, with their padding. It ignores a last write that was
// interrupted, and returns an error for any other defect.
func parseJournal(content []byte, epoch uint64) (writes [][]byte, err error) {
	if want := journalSectors * sectorSize; len(content) != want {
		return nil, fmt.Errorf("the file has %d bytes instead of %d", len(content), want)
	}

	le := binary.LittleEndian
	first := 0 // of the next write
	var data []byte
	for number := range journalSectors {
		sector := content[number*sectorSize:][:sectorSize]
		if le.Uint32(sector) != sectorChecksum(number, sector) {
			return nil, fmt.Errorf("sector %d does not match its checksum", number)
		}

		label := sectorLabel{
			epoch: le.Uint64(sector[4:]),
			first: int(le.Uint16(sector[12:])),
			count: int(le.Uint16(sector[14:])),
		}
		if label.epoch != epoch {
			continue
		}
		// A write begins only after the previous one has been synced.
		if label.first != first {
			return nil, fmt.Errorf("the write at sector %d is incomplete, although a later one exists", first)
		}

		data = append(data, sector[sectorHeader:]...)
		if len(data) == label.count*sectorData {
			writes = append(writes, data)
			data = nil
			first += label.count
		}
	}
	return writes, nil
}
