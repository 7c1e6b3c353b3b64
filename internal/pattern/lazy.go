package pattern

import (
	"regexp"
	"sync"
)

// Lazy returns a function that compiles one of Muster's own expressions at its first call, and panics if the expression
// is invalid. A package variable that uses it costs no time at startup, and no memory in a program that never needs it.
//
// It is not inlined, because every variable would get its own copy of sync.OnceValue.
//
//go:noinline
func Lazy(text string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(text) })
}
