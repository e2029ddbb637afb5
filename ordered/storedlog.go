package ordered

// A logHeader describes the stored log.
type logHeader struct {
	group uint64 // the ID of the group, or zero if the member has not joined one
	// intact reports that the log has every committed entry that this member has ever reported as
	// synced. It is false from the loss of a disk until the member has received the history.
	intact    bool
	base      version // precedes the first entry
	baseIndex uint64  // Event.Index of base
	snapshot  snapshot
	committed position // may be outdated
	last      position
}

// A logWrite is a change of the stored log, which the caller of the service must write atomically,
// sync, and pass to logWritten.
type logWrite struct {
	header  logHeader
	after   position // entries replaces all stored entries that follow this position
	entries []*entry
	lineage lineage // up to header.base, or empty if it is unchanged

	obsolete []string // files to which the log no longer refers after the write
}

// A storedLog is the log that a process finds when it starts.
type storedLog struct {
	header  logHeader
	lineage lineage // up to header.base
	entries []event
}

// files returns the files to which the log refers, once for each reference.
func (l *storedLog) files() (files []spoolFile) {
	if f := l.header.snapshot.file; f.name != "" {
		files = append(files, f)
	}
	for i := range l.entries {
		if large := l.entries[i].Large; large != nil {
			files = append(files, large.file)
		}
	}
	return files
}
