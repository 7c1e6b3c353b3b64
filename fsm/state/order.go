package state

import (
	"bytes"
	"fmt"
	"iter"
)

// InOrder yields the rows of all ranges whose names start with prefix, sorted by range name. For example, if each row
// names a range after its timestamp, InOrder lists the rows by time. It starts after the range prefix+after, and reads
// only as far as the caller iterates.
//
// The rows must also be in one common range, which the parameter all names. If the view is watched, it reports changes
// to the members of that range. InOrder does not see the writes of a transaction, and causes no conflicts.
func InOrder[T any, P rowPtr[T]](r Reader, all, prefix, after string) iter.Seq[*T] {
	return func(yield func(*T) bool) {
		v := Committed(r)
		table := P(nil).Table()
		if v.ws != nil {
			v.ws.add(v, changeMembers, table, all)
		}

		// The byte 0x01 sorts right after sep, so first skips every member of the range prefix+after.
		names := treeKey(nil, table, prefix)
		first := treeKey(nil, table, prefix+after+"\x01")

		// An entry's key consists of the table, the range and the row's key. The last part is all that is needed.
		disk := newCursor(v.pub.disk, diskMember, names, func(key, _ []byte) (string, error) {
			return string(key[bytes.LastIndex(key, []byte(sep))+1:]), nil
		})
		disk.lower = append([]byte{diskMember}, first...)
		memory := func(yield func(entry[string]) bool) {
			for e := range v.pub.members.entries(names) {
				if bytes.Compare(e.key, first) >= 0 && !yield(e) {
					return
				}
			}
		}

		// Readers don't return errors, so a disk failure panics.
		if err := merged(memory, disk, func(key string) bool { return yield(shared[T](v, v.row(table, key))) }); err != nil {
			panic(corrupt{fmt.Errorf("ranges %s %q: %w", table, prefix, err)})
		}
	}
}
