package state

import (
	"bytes"
	"fmt"
	"iter"
)

// InOrder yields the rows of the ranges whose names begin with prefix, sorted by these names. So a row that names a
// range after its time can be listed in that order. It begins after the name prefix+after, and reads only as far as the
// caller goes.
//
// The rows must also be in the range all, which is watched. InOrder cannot see the writes of a transaction, and causes
// no conflicts.
func InOrder[T any, P rowPtr[T]](r Reader, all, prefix, after string) iter.Seq[*T] {
	return func(yield func(*T) bool) {
		v := Committed(r)
		table := P(nil).Table()
		if v.ws != nil {
			v.ws.add(v, changeMembers, table, all)
		}

		// sorts right after sep
		names := treeKey(nil, table, prefix)
		first := treeKey(nil, table, prefix+after+"\x01")
		disk := newCursor(v.pub.disk, diskMember, names, func(key, _ []byte) (string, error) {
			return string(key[bytes.LastIndex(key, []byte(sep))+1:]), nil
		})
		disk.lower = append([]byte{diskMember}, first...)
		memory := func(yield func(entry[string]) bool) {
			for e := range entries(v.pub.members, names) {
				if bytes.Compare(e.key, first) >= 0 && !yield(e) {
					return
				}
			}
		}

		if err := merged(memory, disk, func(key string) bool { return yield(shared[T](v, v.row(table, key))) }); err != nil {
			panic(corrupt{fmt.Errorf("ranges %s %q: %w", table, prefix, err)})
		}
	}
}
