package record

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"slices"
	"testing"
	"testing/iotest"

	"pgregory.net/rapid"
)

func encode(records ...[]byte) (file []byte, ends []int64) {
	var b bytes.Buffer
	w := NewWriter(&b)
	for _, record := range records {
		w.Write(record[:len(record)/3])
		w.WriteRecord(record[len(record)/3:])
		ends = append(ends, w.Size())
	}
	return b.Bytes(), ends
}

// decode returns the complete records and where they end. It reads every second one as a stream.
func decode(file io.Reader) (records [][]byte, ends []int64, err error) {
	r := NewReader(file)
	for {
		var record []byte
		if len(records)%2 == 0 {
			record, err = r.ReadRecord()
		} else if err = r.Next(); err == nil {
			record, err = io.ReadAll(r)
		}
		if err != nil {
			return records, ends, err
		}
		records = append(records, record)
		ends = append(ends, r.Offset())
	}
}

// drawRecords returns records of which many end near the end of a block.
func drawRecords(t *rapid.T) (records [][]byte) {
	for i := range rapid.IntRange(1, 5).Draw(t, "records") {
		size := rapid.IntRange(0, 3).Draw(t, "blocks")*(blockSize-headerSize) + rapid.IntRange(-24, 24).Draw(t, "bytes")
		records = append(records, bytes.Repeat([]byte{byte(i + 1)}, max(size, 0)))
	}
	return records
}

func TestRecordsAreReadAsWritten(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		want := drawRecords(t)
		file, wantEnds := encode(want...)
		got, ends, err := decode(iotest.HalfReader(bytes.NewReader(file)))
		if err != io.EOF || !slices.EqualFunc(got, want, bytes.Equal) || !slices.Equal(ends, wantEnds) {
			t.Fatalf("read records that end at %d, and then %v; want %d", ends, err, wantEnds)
		}
	})
}

func TestDamagedFileYieldsOnlyTheRecordsBeforeTheDamage(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		want := drawRecords(t)
		file, wantEnds := encode(want...)
		at := rapid.IntRange(0, len(file)-1).Draw(t, "offset")
		intact, isBoundary := slices.BinarySearch(slices.Concat([]int64{0}, wantEnds), int64(at))
		if !isBoundary {
			intact--
		}

		got, _, err := decode(bytes.NewReader(file[:at]))
		if errors.Is(err, ErrInvalid) == isBoundary || !slices.EqualFunc(got, want[:intact], bytes.Equal) {
			t.Fatalf("after a cut, read %d records and then %v; want %d", len(got), err, intact)
		}

		// Only the zeros at the end of a block have no checksum.
		file[at] ^= 1 << rapid.IntRange(0, 7).Draw(t, "bit")
		got, _, err = decode(bytes.NewReader(file))
		if err == io.EOF && at%blockSize > blockSize-headerSize {
			intact = len(want)
		}
		if !slices.EqualFunc(got, want[:intact], bytes.Equal) {
			t.Fatalf("after a flip, read %d records and then %v; want %d", len(got), err, intact)
		}
	})
}

func TestErrorsOfTheFileAreReturnedAndRepeated(t *testing.T) {
	file, _ := encode(make([]byte, 2*blockSize))
	broken := io.MultiReader(bytes.NewReader(file[:blockSize+100]), iotest.ErrReader(io.ErrUnexpectedEOF))
	if _, _, err := decode(broken); err != io.ErrUnexpectedEOF {
		t.Errorf("reading returned %v, want the error of the file", err)
	}

	_, closed := io.Pipe()
	closed.Close()
	w := NewWriter(closed)
	if _, err := w.Write(file); err == nil || w.End() != err {
		t.Errorf("Write returned %v, and End %v, want the same error", err, w.End())
	}
}

func FuzzReader(f *testing.F) {
	for _, size := range []int{0, 10, blockSize - 2*headerSize - 3, 2 * blockSize} {
		file, _ := encode(make([]byte, size), nil, []byte("last"))
		f.Add(file, uint16(0))
	}

	f.Fuzz(func(t *testing.T, file []byte, resealed uint16) {
		// Random chunks would never pass their checksums.
		file = slices.Clone(file)
		for rest := file; resealed > 0 && len(rest) >= headerSize; resealed-- {
			size := min(headerSize+int(rest[lengthOffset])+int(rest[lengthOffset+1])<<8, len(rest))
			binary.LittleEndian.PutUint32(rest, checksum(rest[:size]))
			rest = rest[size:]
		}

		records, ends, err := decode(bytes.NewReader(file))
		if err != io.EOF && err != ErrInvalid {
			t.Fatalf("reading ended with %v", err)
		}

		// Each record can be read from the part of the file that it ends.
		for i, end := range ends {
			if i < 3 || i == len(ends)-1 {
				again, _, err := decode(bytes.NewReader(file[:end]))
				if err != io.EOF || !slices.EqualFunc(again, records[:i+1], bytes.Equal) {
					t.Fatalf("up to offset %d, read %d records and then %v; want %d", end, len(again), err, i+1)
				}
			}
		}
	})
}
