package freeport

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"sync"
	"testing"
)

func TestTakeReturnsDistinctFreePorts(t *testing.T) {
	ports, err := Take("127.0.0.1", 24)
	if err != nil {
		t.Fatal(err)
	}

	first, size := searchRange()
	seen := map[int]bool{}
	for _, p := range ports {
		if seen[p] {
			t.Errorf("port %d is returned twice", p)
		}

		seen[p] = true
		if p < first || p >= first+size {
			t.Errorf("port %d is not from %d to %d", p, first, first+size-1)
		}

		ln, err := net.Listen("tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(p)))
		if err != nil {
			t.Errorf("port %d is not free: %v", p, err)
			continue
		}

		_ = ln.Close()
	}

	if len(ports) != 24 {
		t.Errorf("%d ports, expected 24", len(ports))
	}
}

// Packages are tested in parallel processes, which must not get the same port even while nothing listens on it.
func TestPortStaysReservedUntilItsProcessExits(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("needs Linux: processes can't see one another's claims elsewhere")
	}

	port, err := Take("127.0.0.1", 1)
	if err != nil {
		t.Fatal(err)
	}

	if os.Getenv("FREEPORT_HOLDS") != "" {
		fmt.Println("holds", port[0])
		_, _ = io.Copy(io.Discard, os.Stdin) // until the parent has checked the port
		return
	}

	other := exec.Command(os.Args[0],
		"-test.run=^TestPortStaysReservedUntilItsProcessExits$") //nolint:gosec // this test itself
	other.Env = append(os.Environ(), "FREEPORT_HOLDS=1")
	stdin, err := other.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}

	stdout, err := other.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}

	if err := other.Start(); err != nil {
		t.Fatal(err)
	}

	var theirs int
	if _, err := fmt.Fscanf(stdout, "holds %d\n", &theirs); err != nil {
		t.Errorf("the other process: %v", err)
	} else if free, err := claim(theirs); err != nil || free {
		t.Errorf("port %d, which another process has: free %v, %v", theirs, free, err)
	}

	_ = stdin.Close()
	if err := other.Wait(); err != nil {
		t.Errorf("the other process: %v", err)
	}

	if free, err := claim(theirs); err != nil || !free {
		t.Errorf("port %d, after its process ended: free %v, %v", theirs, free, err)
	}

	if free, err := claim(port[0]); err != nil || free {
		t.Errorf("port %d, which this process has: free %v, %v", port[0], free, err)
	}
}

func TestPortsAreFreeWhileOtherProcessesStart(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("needs Linux")
	}

	ctx, stop := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop()
	for range 4 {
		wg.Go(func() {
			for ctx.Err() == nil {
				_ = exec.Command("true").Run()
			}
		})
	}

	for range 200 {
		ports, err := Take("127.0.0.1", 1)
		if err != nil {
			t.Fatal(err)
		}

		ln, err := net.Listen("tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(ports[0])))
		if err != nil {
			t.Fatal(err)
		}

		_ = ln.Close()
	}
}

func TestTakeFailsForForeignAddress(t *testing.T) {
	if _, err := Take("192.0.2.1", 1); err == nil {
		t.Error("an address that is not ours has a free port")
	}
}

func TestSearchRangeAvoidsEphemeralPorts(t *testing.T) {
	for _, c := range []struct{ from, to, first, size int }{
		{32768, 60999, 12000, 20768},
		{1024, 60999, 61000, 4536},
		{1024, 65535, 12000, 53536},
		{12500, 65535, 12000, 53536},
	} {
		if first, size := outsideOf(c.from, c.to); first != c.first || size != c.size {
			t.Errorf("kernel's %d to %d: %d ports from %d, expected %d from %d", c.from, c.to, size, first, c.size, c.first)
		}
	}
}
