package storage

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"maps"
)

// Raft stores its term, the term of its last vote and the candidate as separate values. If one of them were
// wrong, the node could vote twice. So all three are stored in one record with a checksum, which is read only
// once.
const (
	votesKey = "votes"
	termKey  = "CurrentTerm"
)

// loadVotes reads the record. lastTerm is the term of the last log entry, or 0.
func (l *Log) loadVotes(lastTerm uint64) error {
	l.votes = map[string][]byte{}
	record, err := l.store.Get([]byte(votesKey))
	if err != nil && err.Error() != "not found" { // the only way to recognize it
		return fmt.Errorf("reading the term and the vote: %w", err)
	}

	if len(record) > 0 {
		text, ok := cutSum(record)
		if !ok || json.Unmarshal(text, &l.votes) != nil {
			return fmt.Errorf("the term and the vote in the raft log: %w", ErrDamaged)
		}
	}

	if term, _ := l.GetUint64([]byte(termKey)); term < lastTerm {
		return fmt.Errorf("the term is %d, but the log has an entry of term %d: %w", term, lastTerm, ErrDamaged)
	}

	return nil
}

// Set stores a value.
func (l *Log) Set(key, value []byte) error {
	l.mu.Lock()
	defer l.mu.Unlock()

	next := maps.Clone(l.votes)
	next[string(key)] = append([]byte{}, value...)
	text, err := json.Marshal(next)
	if err != nil {
		return fmt.Errorf("encoding the term and the vote: %w", err)
	}

	if err := l.write(func() error { return l.store.Set([]byte(votesKey), appendSum(text)) }); err != nil {
		return err
	}

	l.votes = next
	return nil
}

// Get returns a value, or nil if there is none.
func (l *Log) Get(key []byte) ([]byte, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.votes[string(key)], nil
}

// SetUint64 stores a number. It does not return if that fails while raft runs, since raft panics if it cannot
// store its term.
func (l *Log) SetUint64(key []byte, value uint64) error {
	err := l.Set(key, binary.BigEndian.AppendUint64(nil, value))
	if err != nil {
		l.exitRaftGoroutine()
	}

	return err
}

// GetUint64 returns a number, or 0 if there is none.
func (l *Log) GetUint64(key []byte) (uint64, error) {
	value, err := l.Get(key)
	if err != nil || len(value) == 0 {
		return 0, err
	}

	return binary.BigEndian.Uint64(value), nil
}
