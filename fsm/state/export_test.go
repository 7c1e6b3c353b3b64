package state

// PutRawForTest puts a row as it is stored.
func PutRawForTest(tx *Tx, r RawRow) error {
	return tx.put(&record{table: r.Table, key: r.Key, ranges: r.Ranges, value: r.Value}, "", "")
}

// FlushForTest writes the whole buffer to disk, unless a checkpoint prevents it.
func (s *Store) FlushForTest() {
	s.waitForFlush()
	s.historyMu.Lock()
	f := &s.flusher
	limit := f.limit
	f.limit = 1
	f.retryAt = 0
	s.startFlush()
	f.limit = limit
	s.historyMu.Unlock()
	s.waitForFlush()
}

// WaitForFlushForTest waits until no flush runs.
func (s *Store) WaitForFlushForTest() { s.waitForFlush() }

// Buffered returns the approximate memory of the rows that wait to be written to disk, in bytes.
func (s *Store) Buffered() int64 { return s.pub.Load().buffered }

// CollectInSweepsForTest is CollectContents with a number of contents that one sweep covers at most.
var CollectInSweepsForTest = collectContents
