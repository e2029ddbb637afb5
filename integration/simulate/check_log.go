package simulate

// logCheck checks log matching: if two logs contain an entry with the same index and term, they are
// identical up to that entry. By induction it suffices to compare the entry and the term of its
// predecessor.
type logCheck struct {
	seen map[position]logRecord
}

type position struct{ index, term uint64 }

type logRecord struct {
	digest, before uint64
	by             *member
}

func (l *logCheck) stored(n *node, w *write) {
	for _, e := range w.entries {
		before, err := n.log.Term(e.GetIndex() - 1)
		if err != nil {
			continue // The predecessor was compacted into a snapshot.
		}
		if before > e.GetTerm() {
			n.c.fail(checkLog, "%s has term %d at index %d, after an entry of the higher term %d",
				n.m.id, e.GetTerm(), e.GetIndex(), before)
		}

		at := position{index: e.GetIndex(), term: e.GetTerm()}
		is := logRecord{digest: digest(e), before: before, by: n.m}
		was, ok := l.seen[at]
		if !ok {
			l.seen[at] = is
			continue
		}
		if was.digest != is.digest || was.before != is.before {
			n.c.fail(checkLog, "%s and %s have different logs up to index %d of term %d",
				was.by.id, n.m.id, at.index, at.term)
		}
	}
}
