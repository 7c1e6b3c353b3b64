package sdnotify

import (
	"crypto/rand"
	"log/slog"
	"net"
	"testing"
	"time"
)

func TestWatchdogIsFedOnlyWhileProbeReturns(t *testing.T) {
	socket := "@" + rand.Text()
	systemd, err := net.ListenPacket("unixgram", socket)
	if err != nil {
		t.Fatal(err)
	}
	defer systemd.Close()

	expect := func(want string) {
		t.Helper()
		b := make([]byte, 100)
		_ = systemd.SetDeadline(time.Now().Add(time.Minute))
		if n, _, err := systemd.ReadFrom(b); err != nil || string(b[:n]) != want {
			t.Fatalf("got %q, %v; want %q", b[:n], err, want)
		}
	}

	s := &Service{log: slog.New(slog.DiscardHandler), socket: socket}
	step := make(chan bool)
	defer close(step)

	s.SetProbe(func() {
		<-step
		<-step
	})

	go s.feedWatchdog(t.Context(), time.Millisecond)
	step <- true
	s.Ready("a\nMAINPID=1")
	expect("READY=1\nSTATUS=a MAINPID=1")
	step <- true
	expect("WATCHDOG=1")
}
