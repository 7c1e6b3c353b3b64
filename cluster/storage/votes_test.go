package storage

import (
	"bytes"
	"errors"
	"fmt"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"
)

// vote stores a vote in a new term, as raft does.
func vote(s raft.StableStore, term uint64, candidate string) error {
	return errors.Join(s.SetUint64([]byte(termKey), term), s.SetUint64([]byte("LastVoteTerm"), term),
		s.Set([]byte("LastVoteCand"), []byte(candidate)))
}

func votes(s raft.StableStore) string {
	term, err1 := s.GetUint64([]byte(termKey))
	voted, err2 := s.GetUint64([]byte("LastVoteTerm"))
	candidate, err3 := s.Get([]byte("LastVoteCand"))
	if err := errors.Join(err1, err2, err3); err != nil {
		return err.Error()
	}

	return fmt.Sprintf("%d %d %s", term, voted, candidate)
}

func TestVotesRoundTrip(t *testing.T) {
	bothStores(t, func(t *testing.T, store string) {
		dir := filepath.Join(t.TempDir(), "raft")
		s, _ := open(t, dir, store)
		if got := votes(s); got != "0 0 " {
			t.Errorf("a new node has voted: %s", got)
		}

		if err := errors.Join(vote(s, 300, "node-2"), s.Close()); err != nil {
			t.Fatal(err)
		}

		s, _ = open(t, dir, store)
		if got := votes(s); got != "300 300 node-2" {
			t.Error(got)
		}
	})
}

func TestAnyFlippedBitInVoteIsDetected(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "raft")
	s, _ := open(t, dir, Bolt)
	if err := errors.Join(vote(s, 300, "node-2"), s.StoreLog(&raft.Log{Index: 1, Term: 300})); err != nil {
		t.Fatal(err)
	}

	good, err := s.store.Get([]byte(votesKey))
	if err != nil {
		t.Fatal(err)
	}

	for bit := range len(good) * 8 {
		bad := bytes.Clone(good)
		bad[bit/8] ^= 1 << (bit % 8)
		if err := s.store.Set([]byte(votesKey), bad); err != nil {
			t.Fatal(err)
		}

		if err := s.loadVotes(300); !errors.Is(err, ErrDamaged) {
			t.Errorf("bit %d: %v, %s", bit, err, votes(s))
		}
	}

	if err := s.store.Set([]byte(votesKey), nil); err != nil {
		t.Fatal(err)
	}

	if err := s.loadVotes(300); !errors.Is(err, ErrDamaged) {
		t.Errorf("a log without a vote: %v", err)
	}
}
