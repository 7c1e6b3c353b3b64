package main

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"
)

// fakeStore is a store in memory with faults that can be switched on.
type fakeStore struct {
	mu     sync.Mutex
	values map[string]string
	n      int64

	losesWrites bool // every second write is acknowledged and forgotten
	sameVersion bool // versions do not grow
	wrongReads  bool // reads return another value
}

func (s *fakeStore) create(ctx context.Context, key, value string) (int64, error) {
	return s.put(ctx, key, value)
}

func (s *fakeStore) put(_ context.Context, key, value string) (int64, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.n++; !s.losesWrites || s.n%2 != 0 {
		s.values[key] = value
	}

	if s.sameVersion {
		return 1, nil
	}

	return s.n, nil
}

func (s *fakeStore) get(_ context.Context, key string) (string, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.wrongReads {
		return "something else", nil
	}

	v, ok := s.values[key]
	if !ok {
		return "", errors.New("there is no such key")
	}

	return v, nil
}

func (s *fakeStore) close() error { return nil }

func measured(t *testing.T, s *fakeStore, op string) (result, error) {
	t.Helper()
	s.values = map[string]string{}
	c := config{
		nodes:   []string{"a", "b", "c"},
		op:      op,
		clients: 6,
		keys:    4,
		size:    128,
		warm:    time.Millisecond,
		run:     20 * time.Millisecond,
	}

	return measure(t.Context(), c, func(string) (store, error) { return s, nil })
}

func TestMeasure(t *testing.T) {
	for _, op := range []string{"put", "get"} {
		r, err := measured(t, &fakeStore{}, op)
		if err != nil || r.Ops == 0 || r.Rate <= 0 || r.Missing != 0 || r.Read != 24 || r.P50 > r.P99 || r.P99 > r.Max {
			t.Errorf("%s: %+v, %v", op, r, err)
		}
	}
}

func TestMeasureReportsFaultyServer(t *testing.T) {
	if r, err := measured(t, &fakeStore{losesWrites: true}, "put"); err == nil && r.Missing == 0 {
		t.Errorf("lost writes were not reported: %+v", r)
	}

	if _, err := measured(t, &fakeStore{sameVersion: true}, "put"); err == nil ||
		!strings.Contains(err.Error(), "lost or applied twice") {
		t.Errorf("versions that do not grow: %v", err)
	}

	if _, err := measured(t, &fakeStore{wrongReads: true}, "get"); err == nil ||
		!strings.Contains(err.Error(), "expected") {
		t.Errorf("a read of another value: %v", err)
	}
}
