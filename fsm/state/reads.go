package state

// KeysSuffix follows the name of the table in calls of the function of OnRead if only keys were read.
const KeysSuffix = " keys"

// OnRead makes the store call f with the number of rows or keys of each read through a view or a transaction. Nil ends
// that. Tests use it to limit the cost of requests and duties. f must be safe for concurrent use.
func (s *Store) OnRead(f func(table string, n int)) { s.onRead.Store(&f) }

// noteRead reports a read to the function of OnRead.
func (s *Store) noteRead(table string, n int) {
	if f := s.onRead.Load(); f != nil && *f != nil {
		(*f)(table, n)
	}
}
