package state

import (
	"runtime"
	"testing"
	"weak"
)

func TestForgottenGenerationIsFreed(t *testing.T) {
	h := newHistory(maxGenerations, 0)
	first := weak.Make(h.newest())
	for i := range uint64(maxGenerations) {
		h.newest().changes[changeKey(i)] = i
		h.endEntry(i)
	}

	runtime.GC()
	if first.Value() != nil {
		t.Error("the history no longer has its first generation, but keeps it in memory")
	}

	runtime.KeepAlive(h)
}
