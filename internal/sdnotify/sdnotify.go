// Package sdnotify reports the state of a process to systemd, as sd_notify(3) describes.
package sdnotify

import (
	"context"
	"log/slog"
	"net"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/muster-hq/muster/internal/sleep"
)

const sendTimeout = 5 * time.Second

// Service is the unit that this process runs in. Its methods do nothing if systemd did not start the process. They
// are safe for concurrent use.
type Service struct {
	log    *slog.Logger
	socket string
	probe  atomic.Pointer[func()]
}

// Start returns the service, and feeds its watchdog until stop is called.
func Start(log *slog.Logger) (s *Service, stop func()) {
	s = &Service{log: log, socket: os.Getenv("NOTIFY_SOCKET")}
	ctx, stop := context.WithCancel(context.Background())
	if usec, err := strconv.ParseUint(os.Getenv("WATCHDOG_USEC"), 10, 48); err == nil && usec > 0 {
		go s.feedWatchdog(ctx, time.Duration(usec)*time.Microsecond/4)
	}

	return s, stop
}

// SetProbe makes the watchdog depend on probe: if it blocks, systemd restarts the process. So it must
// not wait for the network.
func (s *Service) SetProbe(probe func()) { s.probe.Store(&probe) }

// Ready reports that the start is complete, with the line that systemctl status shows. It may be repeated.
func (s *Service) Ready(status string) {
	s.send("READY=1\nSTATUS=" + strings.Join(strings.Fields(status), " "))
}

func (s *Service) feedWatchdog(ctx context.Context, interval time.Duration) {
	for sleep.For(ctx, interval) {
		if probe := s.probe.Load(); probe != nil {
			(*probe)()
		}

		s.send("WATCHDOG=1")
	}
}

// send uses a new connection each time, since systemd may have been executed again.
func (s *Service) send(message string) {
	if s.socket == "" {
		return
	}

	if err := s.write(message); err != nil {
		s.log.Warn("could not notify systemd", "error", err)
	}
}

func (s *Service) write(message string) error {
	conn, err := net.Dial("unixgram", s.socket)
	if err != nil {
		return err
	}

	defer conn.Close()

	_ = conn.SetDeadline(time.Now().Add(sendTimeout)) // fails only on a closed connection
	_, err = conn.Write([]byte(message))
	return err
}
