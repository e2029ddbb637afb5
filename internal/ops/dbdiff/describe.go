package dbdiff

import (
	"encoding/json"
	"fmt"
	"os"
)

// Describe reads the description of the database at path, without looking for undecodable records. It needs neither
// file locks nor memory mapping. Its error wraps an *fs.PathError only if the file could not be read.
func Describe(path string) (f File, err error) {
	err = peek(path, f.readHeader)
	return f, err
}

// ClientURLs returns the advertised client URLs of the members that the database at path lists. It needs as little
// as [Describe].
func ClientURLs(path string) (urls []string, err error) {
	err = peek(path, func(root bucket) error {
		members, err := root.child("members")
		if err != nil {
			return err
		}

		var items []item
		collect := func(it item) bool {
			items = append(items, it)
			return false
		}
		if _, err := members.find(collect); err != nil {
			return err
		}

		for _, it := range items {
			value, err := members.bytes(it.offset, it.size)
			if err != nil {
				return err
			}

			var member struct{ ClientURLs []string }
			if err := json.Unmarshal(value, &member); err != nil {
				return fmt.Errorf("%w: member %s: %w", errCorrupt, it.key, err)
			}
			urls = append(urls, member.ClientURLs...)
		}
		return nil
	})
	return urls, err
}

// peek calls read with the root bucket of the database at path.
func peek(path string, read func(root bucket) error) error {
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close()

	root, err := rootBucket(file)
	if err == nil {
		err = read(root)
	}
	if err != nil {
		return fmt.Errorf("read %s: %w", path, err)
	}
	return nil
}

func (f *File) readHeader(root bucket) error {
	meta, err := root.child("meta")
	if err != nil {
		return err
	}
	index, err := meta.get("consistent_index")
	if err != nil {
		return err
	}
	compacted, err := meta.get("scheduledCompactRev")
	if err != nil {
		return err
	}

	f.Index = uint64(leadingNumber(index))
	f.Compacted = leadingNumber(compacted)
	f.Revision = max(f.Compacted, 1)

	records, err := root.child("key")
	if err != nil {
		return err
	}
	last, err := records.find(func(item) bool { return true })
	if last != nil {
		f.Revision = max(f.Revision, leadingNumber(last.key))
	}
	return err
}
