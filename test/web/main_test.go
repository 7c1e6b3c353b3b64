//go:build lab

package web

import "testing"

// lab is shared, because starting a browser and a server takes longer than most tests.
var lab = NewLab()

func TestMain(m *testing.M) {
	defer lab.Close()
	m.Run()
}
