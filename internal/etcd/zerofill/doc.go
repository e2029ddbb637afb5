// Package zerofill makes the syncs of a preallocated, append-only file cheaper by writing zeros
// ahead of the appended data.
//
// On ext4 and XFS, preallocated blocks are marked as unwritten. The first write to such a block
// changes the mark, so the next fdatasync must also commit the file system's journal. If zeros
// have been written to the block before, fdatasync writes only the data. The file reads the same
// in both cases, also after a crash.
//
// # Safety
//
// One mutex covers every append and every write of zeros, and zeros are written only to whole
// blocks at or after the file offset. They therefore never replace appended data, and they never
// extend the file.
//
// The zeros are written with direct I/O through a descriptor of their own. They leave no dirty
// pages for the owner's fdatasync to flush and no large folios, which the kernel would write back
// in full for each small append. An error is returned to the write that caused it, whereas a failed
// writeback would also fail the owner's next fdatasync.
//
// # Cost
//
// Filled blocks are written twice, and an append waits for the chunk of zeros that is being
// written, if there is one. The size of a chunk, the distance ahead of the offset and the share of
// time spent on filling are bounded. Filling pauses while appends are large.
package zerofill
