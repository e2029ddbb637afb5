package fabric_test

import (
	"math"
	"reflect"
	"testing"
	"unsafe"

	"pgregory.net/rapid"

	"github.com/raftdv/dv/fabric"
)

// These constants restate the wire format independently of the package.
const (
	allSections = fabric.HasTimestamp | fabric.HasFragment | fabric.HasPrefix | fabric.HasCRC
	preludeLen  = 32
	maxBody     = 64 << 10
)

// sample returns a frame with the given optional header sections, whose fields have distinctive
// byte values.
func sample(has fabric.Sections) fabric.Frame {
	f := fabric.Frame{Header: fabric.Header{
		Kind: fabric.KindData, Class: fabric.ClassAgreed, Lane: fabric.LaneAppend, Has: has,
		Link: 0x1817161514131211, Stream: 0x2827262524232221,
	}, Body: []byte("the body")}
	f.BodyLen = uint32(len(f.Body))
	set := func(bit fabric.Sections, fill func()) {
		if has&bit != 0 {
			fill()
		}
	}
	set(fabric.HasTimestamp, func() { f.Timestamp = fabric.Timestamp{Time: -2, Logical: 0x41424344} })
	set(fabric.HasFragment, func() { f.Fragment = fabric.Fragment{Index: 1, Count: 3, Total: 0x6162} })
	set(fabric.HasPrefix, func() { f.Prefix = []byte("a patch") })
	return f
}

func encode(f *fabric.Frame) []byte { return fabric.AppendFrame(nil, &f.Header, f.Prefix, f.Body) }

// bytesOf generates random byte slices.
func bytesOf(minLen, maxLen int) *rapid.Generator[[]byte] {
	return rapid.SliceOfN(rapid.Byte(), minLen, maxLen)
}

// frames generates random valid frames.
func frames() *rapid.Generator[fabric.Frame] {
	return rapid.Custom(func(t *rapid.T) fabric.Frame {
		u64, u32, b := rapid.Uint64(), rapid.Uint32(), rapid.Byte()
		f := fabric.Frame{Header: fabric.Header{
			Kind:  fabric.Kind(rapid.IntRange(1, 255).Draw(t, "kind")),
			Class: fabric.Class(rapid.IntRange(0, int(fabric.ClassSafe)).Draw(t, "class")),
			Lane:  fabric.Lane(rapid.IntRange(0, fabric.Lanes-1).Draw(t, "lane")),
			Minor: b.Draw(t, "minor"), Link: u64.Draw(t, "link"), Stream: u64.Draw(t, "stream"),
			Has: fabric.Sections(u32.Draw(t, "sections")) & allSections,
		}, Body: bytesOf(0, 300).Draw(t, "body")}
		f.BodyLen = uint32(len(f.Body))
		h := &f.Header
		if h.Has&fabric.HasTimestamp != 0 {
			h.Timestamp = fabric.Timestamp{Time: rapid.Int64().Draw(t, "time"), Logical: u32.Draw(t, "logical")}
		}
		if h.Has&fabric.HasFragment != 0 {
			h.Fragment = fabric.Fragment{Index: u32.Draw(t, "index"), Count: u32.Draw(t, "count"), Total: u64.Draw(t, "total")}
		}
		if h.Has&fabric.HasPrefix != 0 {
			f.Prefix = bytesOf(1, 100).Draw(t, "prefix")
		}
		return f
	})
}

// sections generates a random valid list of sections, the ID-length-value records that make up a
// member's row.
func sections() *rapid.Generator[[]byte] {
	return rapid.Custom(func(t *rapid.T) (b []byte) {
		for next := 0; len(b) < 900 && next <= math.MaxUint16 && rapid.Bool().Draw(t, "more"); next++ {
			next = rapid.IntRange(next, math.MaxUint16).Draw(t, "id")
			b = fabric.AppendSection(b, fabric.Section{
				ID: uint16(next), Version: rapid.Uint16().Draw(t, "version"), Value: bytesOf(0, 60).Draw(t, "value"),
			})
		}
		return b
	})
}

// equalFrames compares two frames, treating nil and empty slices as equal.
func equalFrames(a, b fabric.Frame) bool {
	for _, f := range []*fabric.Frame{&a, &b} {
		for _, s := range []*[]byte{&f.Prefix, &f.Body} {
			if len(*s) == 0 {
				*s = nil
			}
		}
	}
	return reflect.DeepEqual(a, b)
}

// mustParse decodes b, which must hold exactly one frame.
func mustParse(t testing.TB, b []byte) (f fabric.Frame) {
	t.Helper()
	rest, err := fabric.ParseFrame(b, maxBody, &f)
	if err != nil || len(rest) != 0 {
		t.Fatalf("ParseFrame left %d bytes and returned %v for %x", len(rest), err, b)
	}
	return f
}

// within reports whether part aliases whole and has no spare capacity, so that appending to part
// cannot overwrite whole.
func within(part, whole []byte) bool {
	if len(part) == 0 {
		return true
	}
	at := uintptr(unsafe.Pointer(&part[0])) - uintptr(unsafe.Pointer(unsafe.SliceData(whole)))
	return cap(part) == len(part) && at < uintptr(len(whole)) && int(at)+len(part) <= len(whole)
}

// panics reports whether f panics.
func panics(f func()) (did bool) {
	defer func() { did = recover() != nil }()
	f()
	return false
}
