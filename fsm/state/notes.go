package state

// Note attaches a value to the transaction, for a later step of the same attempt. It is not committed. Atomic discards
// it with the writes.
func (tx *Tx) Note(value any) { tx.notes = append(tx.notes, value) }

// Notes returns the noted values of a type, in their order.
func Notes[T any](tx *Tx) (all []T) {
	for _, note := range tx.notes {
		if value, ok := note.(T); ok {
			all = append(all, value)
		}
	}

	return all
}
