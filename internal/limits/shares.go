package limits

import "sync"

// Shares divides a capacity, such as bytes or connections, among parties. Each party may use only as much as remains
// free. A single party therefore gets half, three parties get a quarter each, and some capacity always remains for a
// newcomer.
//
// A party is identified by a path, such as an organization and one of its agents. The same rule then applies at each
// level: an agent may use as much as its organization has left. Shares is safe for concurrent use.
type Shares struct {
	mu   sync.Mutex
	left int
	used map[node]int
}

// node is a party, or a group of them.
type node struct {
	depth int
	name  string
}

// NewShares returns shares of a capacity.
func NewShares(capacity int) *Shares { return &Shares{left: capacity, used: map[node]int{}} }

// Left returns what a party may still use. It is negative if others have used up the party's share since.
func (s *Shares) Left(path ...string) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.leftTo(path)
}

func (s *Shares) leftTo(path []string) int {
	left := s.left
	for i, name := range path {
		left -= s.used[node{i, name}]
	}

	return left
}

// Take charges n to the party and returns true, unless the party's share is used up. The last Take may exceed the
// share, so that large items are not refused forever.
func (s *Shares) Take(n int, path ...string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.leftTo(path) <= 0 {
		return false
	}

	s.add(n, path)
	return true
}

// Add charges n to the party regardless of its share. A negative n releases capacity.
func (s *Shares) Add(n int, path ...string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.add(n, path)
}

func (s *Shares) add(n int, path []string) {
	s.left -= n
	for i, name := range path {
		at := node{i, name}
		s.used[at] += n
		if s.used[at] == 0 {
			delete(s.used, at)
		}
	}
}
