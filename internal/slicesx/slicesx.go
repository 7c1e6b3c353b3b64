// Package slicesx has the three functions on slices that the standard library lacks.
package slicesx

// Map returns the result of f for each element, in order. It returns nil if there are no elements.
func Map[E, R any](s []E, f func(E) R) []R {
	if len(s) == 0 {
		return nil
	}

	results := make([]R, len(s))
	for i, element := range s {
		results[i] = f(element)
	}

	return results
}

// Filter returns a new slice with the elements for which keep returns true, or nil if there are none.
func Filter[E any](s []E, keep func(E) bool) []E {
	var kept []E
	for _, element := range s {
		if keep(element) {
			kept = append(kept, element)
		}
	}

	return kept
}

// Find returns the first element for which matches returns true, or the zero value and false.
func Find[E any](s []E, matches func(E) bool) (E, bool) {
	for _, element := range s {
		if matches(element) {
			return element, true
		}
	}

	var zero E
	return zero, false
}
