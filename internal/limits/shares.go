package limits

import "sync"

// Shares divides a capacity, such as bytes or places, between parties. Each may use as much as is left: one party gets
// half, three get a quarter each, and there is always some left for one more. A party is named by a path, such as an
// organization and one of its agents; an agent then may use as much as its organization has left. Shares is safe for
// concurrent use.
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

// Take uses n if anything is left to the party. The last Take may exceed the share, so that large things fit too.
func (s *Shares) Take(n int, path ...string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.leftTo(path) <= 0 {
		return false
	}

	s.add(n, path)
	return true
}

// Add uses n whatever is left. A negative n returns what was used.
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
