package fabric_test

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/raftdv/dv/internal/base/sectionid"
	"github.com/raftdv/dv/internal/dev/golden"

	"github.com/raftdv/dv/fabric"
)

// capture is an encoded frame or row that is stored in a golden file. Its
// check function decodes bytes and compares the result with the original value.
type capture struct {
	name, what string
	bytes      []byte
	layout     func([]byte) []field
	check      func([]byte) error
}

// field is a named byte range of a capture.
type field struct {
	name string
	size int
}

func captures() (all []capture) {
	all = append(all, frameCapture("section-none", "no section", sample(0)),
		frameCapture("section-all", "every section", sample(allSections)))
	for _, s := range []struct {
		name string
		bit  fabric.Sections
	}{{"stamp", fabric.HasTimestamp}, {"fragment", fabric.HasFragment}, {"prefix", fabric.HasPrefix}, {"crc", fabric.HasCRC}} {
		all = append(all, frameCapture("section-"+s.name, "one section: "+s.name, sample(s.bit)))
	}
	row := fabric.Row{Owner: 0xa1, Incarnation: 2, Version: 3}
	row.Sections = fabric.AppendSection(row.Sections, fabric.Section{ID: sectionid.Raft, Version: 1, Value: []byte("acks")})
	row.Sections = fabric.AppendSection(row.Sections, fabric.Section{ID: 77, Version: 5, Value: []byte("unknown")})
	row.Sections = fabric.AppendSection(row.Sections, fabric.Section{ID: 0xfffe})
	bodies := map[fabric.Kind][]byte{
		fabric.KindVoid: fabric.VoidBody(), fabric.KindRow: fabric.AppendRow(nil, &row),
	}
	for i, name := range []string{"data", "void", "row", "ack", "keepalive", "credit", "trailer"} {
		f := fabric.Frame{Header: fabric.Header{Kind: fabric.Kind(i + 1), Link: 1}}
		f.Body = bodies[f.Kind]
		f.BodyLen = uint32(len(f.Body))
		all = append(all, frameCapture("kind-"+name, "kind "+name, f))
	}
	return append(all, rowCapture(row))
}

func frameCapture(name, what string, f fabric.Frame) capture {
	return capture{"frame-" + name, "a frame, " + what, encode(&f), frameLayout, func(b []byte) error {
		var got fabric.Frame
		rest, err := fabric.ParseFrame(b, maxBody, &got)
		if err != nil || len(rest) > 0 || !equalFrames(got, f) {
			return fmt.Errorf("%d bytes remaining, error %w, got %+v, want %+v", len(rest), err, got, f)
		}
		return nil
	}}
}

func rowCapture(r fabric.Row) capture {
	return capture{"row", "a row: a known section, an unknown one, an empty one", fabric.AppendRow(nil, &r), rowLayout,
		func(b []byte) error {
			got, err := fabric.ParseRow(b)
			if err != nil {
				return err
			}
			if diff := cmp.Diff(r, got, cmpopts.EquateEmpty()); diff != "" {
				return fmt.Errorf("decoded row differs (-want +got):\n%s", diff)
			}
			return nil
		}}
}

// frameLayout and rowLayout split a capture into fields as the documentation describes them,
// independently of the decoder.

func frameLayout(b []byte) []field {
	le := binary.LittleEndian
	fields := []field{
		{"magic", 2}, {"major version", 1}, {"minor version", 1}, {"header length", 2}, {"kind", 1}, {"class, lane", 1},
		{"sections", 4}, {"body length", 4}, {"link sequence", 8}, {"stream sequence", 8},
	}
	at := preludeLen
	add := func(name string, size int) {
		fields = append(fields, field{name, size})
		at += size
	}
	has := fabric.Sections(le.Uint32(b[8:]))
	if has&fabric.HasTimestamp != 0 {
		add("timestamp: time", 8)
		add("timestamp: logical", 4)
		add("timestamp: reserved", 4)
	}
	if has&fabric.HasFragment != 0 {
		add("fragment: index", 4)
		add("fragment: count", 4)
		add("fragment: total", 8)
	}
	if has&fabric.HasPrefix != 0 {
		n := int(le.Uint16(b[at:]))
		add("prefix: length", 2)
		add("prefix", n)
		add("prefix: padding", (8-(2+n)%8)%8)
	}
	if has&fabric.HasCRC != 0 {
		add("CRC-32C", 4)
		add("CRC-32C: reserved", 4)
	}
	add("body", len(b)-at)
	return fields
}

func rowLayout(b []byte) []field {
	fields := []field{{"owner", 8}, {"incarnation", 8}, {"version", 8}, {"length of the sections", 4}, {"reserved", 4}}
	for at := 32; at < len(b); {
		n := int(binary.LittleEndian.Uint32(b[at+4:]))
		fields = append(fields, field{"section id", 2}, field{"section version", 2}, field{"section length", 4}, field{"section", n})
		at += 8 + n
	}
	return fields
}

// dump formats a capture as hex with one field per line.
func dump(c capture) string {
	var out strings.Builder
	fmt.Fprintf(&out, "# %s\n# %d bytes\n", c.what, len(c.bytes))
	b := c.bytes
	for _, f := range c.layout(b) {
		piece := b[:f.size]
		b = b[f.size:]
		for first := true; len(piece) > 0; first = false {
			line := piece[:min(16, len(piece))]
			piece = piece[len(line):]
			if first {
				fmt.Fprintf(&out, "%-32x # %s\n", line, f.name)
			} else {
				fmt.Fprintf(&out, "%x\n", line)
			}
		}
	}
	if len(b) > 0 {
		fmt.Fprintf(&out, "%x # not in the layout\n", b)
	}
	return out.String()
}

// undump parses the output of dump.
func undump(text string) ([]byte, error) {
	var digits strings.Builder
	for line := range strings.Lines(text) {
		line, _, _ = strings.Cut(line, "#")
		digits.WriteString(strings.TrimSpace(line))
	}
	return hex.DecodeString(digits.String())
}

// The encoder must produce the recorded bytes, and those bytes must decode to the original values.
func TestEncodingMatchesGoldenFiles(t *testing.T) {
	files := map[string]bool{}
	for _, c := range captures() {
		name := filepath.Join("testdata", c.name+".hex")
		files[name] = true
		golden.Write(t, name, dump(c))
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatalf("%v: run go test -update", err)
		}
		recorded, err := undump(string(text))
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if !bytes.Equal(recorded, c.bytes) {
			t.Errorf("%s: the wire format changed; got\n%s\nwant\n%s", name, dump(c), text)
		}
		if string(text) != dump(c) {
			t.Errorf("%s: the field comments are out of date: run go test -update", name)
		}
		if err := c.check(recorded); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
	present, err := filepath.Glob(filepath.Join("testdata", "*.hex"))
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range present {
		if !files[name] {
			t.Errorf("%s: no test generates this golden file", name)
		}
	}
}

// This negative control shows that the comparison with the golden files fails if any single byte of
// an encoding changes.
func TestGoldenChecksDetectEveryChangedByte(t *testing.T) {
	for _, c := range captures() {
		for i := range c.bytes {
			if c.check(overwritten(c.bytes, i, c.bytes[i]^0x40)) == nil {
				t.Errorf("%s: changing byte %d was not detected", c.name, i)
			}
		}
	}
}

// The checksum must match a bitwise implementation of CRC-32C as defined in RFC 3720.
func TestChecksumIsCRC32C(t *testing.T) {
	f := sample(fabric.HasCRC)
	b := encode(&f)
	field := b[preludeLen : preludeLen+4]
	got := binary.LittleEndian.Uint32(field)
	clear(field)
	crc := ^uint32(0)
	for _, x := range b {
		crc ^= uint32(x)
		for range 8 {
			crc = crc>>1 ^ 0x82f63b78*(crc&1)
		}
	}
	if ^crc != got {
		t.Errorf("checksum = %#x, want %#x", got, ^crc)
	}
}
