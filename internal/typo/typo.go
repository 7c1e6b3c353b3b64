// Package typo suggests corrections for mistyped words.
package typo

import "strings"

// Likely reports whether two words differ by one typing error, or by two if they are long. Short words are often
// similar, so they do not count. Neither does a difference of case.
func Likely(a, b string) bool {
	if strings.EqualFold(a, b) {
		return false
	}

	long := max(len(a), len(b))
	return long >= 4 && editDistance(a, b) <= 1+long/8
}

// Nearest returns the known word that is most similar to another one, or "" if none is similar.
func Nearest(word string, known []string) (nearest string) {
	most := 1 + len(word)/4
	for _, k := range known {
		if d := editDistance(strings.ToLower(word), strings.ToLower(k)); d <= most {
			nearest = k
			most = d - 1
		}
	}

	return nearest
}

// editDistance returns the number of insertions, deletions, substitutions and swaps of adjacent bytes that turn a into
// b.
func editDistance(a, b string) int {
	// Keep three rows of the usual dynamic programming table: now, last, and the row before that, which swaps need.
	before := make([]int, len(b)+1)
	last := make([]int, len(b)+1)
	for j := range last {
		last[j] = j
	}

	for i := range len(a) {
		now := make([]int, len(b)+1)
		now[0] = i + 1
		for j := range len(b) {
			cost := 1
			if a[i] == b[j] {
				cost = 0
			}

			now[j+1] = min(last[j]+cost, last[j+1]+1, now[j]+1)
			if i > 0 && j > 0 && a[i] == b[j-1] && a[i-1] == b[j] {
				now[j+1] = min(now[j+1], before[j-1]+1)
			}
		}

		before = last
		last = now
	}

	return last[len(b)]
}
