package main

import (
	"os"
	"testing"

	"github.com/muster-hq/muster/test/site"
)

func TestStatus(t *testing.T) {
	m, err := parseStatus("Name:\tx\nVmHWM:\t 9 kB\nVmRSS:\t   15625 kB\n")
	if err != nil || m != 16 {
		t.Errorf("%v, %v", m, err)
	}

	if m, err := parseStatus("Name:\tx\n"); err == nil {
		t.Errorf("gave %v", m)
	}
}

func TestThisProcess(t *testing.T) {
	if _, err := os.Stat("/proc/self/stat"); err != nil {
		t.Skipf("no /proc here: %v", err)
	}

	if m, err := resident(os.Getpid()); err != nil || m < 1 || m > 10_000 {
		t.Errorf("%v MB, %v", m, err)
	}

	if _, err := site.CPUTime(os.Getpid()); err != nil {
		t.Error(err)
	}
}
