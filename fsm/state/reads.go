package state

// KeysSuffix is appended to the table name that the OnRead callback receives if only keys were read.
const KeysSuffix = " keys"

// OnRead makes the store call f with the number of rows or keys of each read through a view or a transaction. name is
// the key or range. A nil f turns that off. Tests use it to limit the cost of requests and duties. f must be safe for
// concurrent use.
func (s *Store) OnRead(f func(table, name string, n int)) { s.onRead.Store(&f) }

// noteRead reports a read to the OnRead callback.
func (s *Store) noteRead(table, name string, n int) {
	if f := s.onRead.Load(); f != nil && *f != nil {
		(*f)(table, name, n)
	}
}
