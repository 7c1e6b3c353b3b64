package services

import (
	"slices"
	"testing"
)

func FuzzInstall(f *testing.F) {
	f.Add("[Install]\nAlso=%N.socket \\\n b.timer\n[Unit]\nAlso=x\n")
	f.Fuzz(func(t *testing.T, text string) {
		also := parseInstall(text+"\n\n[Install]\nAlso = %p-%i.socket\n[Unit]\nAlso=no\n", "a@b.service")["Also"]
		if len(also) == 0 || also[len(also)-1] != "a-b.socket" || slices.Contains(also, "") {
			t.Errorf("Also = %q", also)
		}
	})
}
