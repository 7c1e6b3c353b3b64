package libvirt

import (
	"errors"
	"net"
	"testing"
	"testing/synctest"

	virt "github.com/digitalocean/go-libvirt"
	"github.com/digitalocean/go-libvirt/socket"
)

// losingDaemon runs one container, and does not learn its init process until it was destroyed some times.
func losingDaemon(conn net.Conn, losses int) {
	const procDestroy, procIsActive, procSignal = 12, 150, 295
	for call := readPacket(conn); call != nil; call = readPacket(conn) {
		h := parseHeader(call)
		status := uint32(socket.StatusOK)
		result := words(0)
		switch {
		case h.Procedure == procDestroy:
			losses--
		case h.Procedure == procIsActive:
			result = words(1)
		case h.Procedure == procSignal && losses > 0:
			status = socket.StatusError
			result = words(uint32(virt.ErrOperationInvalid), 0, 1, 0, 0)
		}

		conn.Write(append(words(headerSize+uint32(len(result)), remoteProgram, 1, h.Procedure,
			socket.Reply, uint32(h.Serial), status), result...))
	}
}

func TestContainerIsStartedAgainIfFakeDaemonLosesIt(t *testing.T) {
	refusal := func(message string) error { return virt.Error{Code: uint32(virt.ErrInternalError), Message: message} }
	busy := refusal("Unable to attach /a to loop device: Device or resource busy")
	crashed := refusal("guest failed to start: double free or corruption (out)")
	broken := errors.New("connection reset")
	for name, c := range map[string]struct {
		losses     int
		firstError error
		starts     int
		want       error
	}{
		"no race":          {starts: 1},
		"lost twice":       {losses: 2, starts: 3},
		"always lost":      {losses: 100, starts: startAttempts, want: errInitUnknown},
		"busy loop device": {firstError: busy, starts: 2},
		"helper crashed":   {firstError: crashed, starts: 2},
		"lost connection":  {firstError: broken, starts: 1, want: broken},
	} {
		synctest.Test(t, func(t *testing.T) {
			ours, theirs := net.Pipe()
			defer theirs.Close()

			go losingDaemon(theirs, c.losses)
			s := &session{rpc: virt.NewWithDialer(&guard{Conn: ours}), endpoint: endpoint{driver: driverLXC}}
			if err := s.rpc.Connect(); err != nil {
				t.Fatal(err)
			}

			starts := 0
			_, err := s.startDomain(func() (virt.Domain, error) {
				starts++
				if starts == 1 {
					return virt.Domain{}, c.firstError
				}

				return virt.Domain{}, nil
			})
			if starts != c.starts || !errors.Is(err, c.want) {
				t.Errorf("%s: %d starts, %v; want %d, %v", name, starts, err, c.starts, c.want)
			}
		})
	}
}
