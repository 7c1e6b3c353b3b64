package session

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"syscall"

	"golang.org/x/crypto/ssh"
	"golang.org/x/sys/unix"
)

// terminal is a pseudo-terminal. Its master is non-blocking, so that closing it interrupts reads and writes.
type terminal struct{ master, slave *os.File }

// openTerminal opens a terminal that belongs to an account. modes are encoded as in RFC 4254, section 8.
func openTerminal(uid int, modes []byte) (_ *terminal, err error) {
	t := &terminal{}
	if t.master, err = os.OpenFile("/dev/ptmx", os.O_RDWR|syscall.O_NOCTTY, 0); err != nil {
		return nil, err
	}

	if err := t.openSlave(uid, modes); err != nil {
		t.close()
		return nil, err
	}

	return t, nil
}

func (t *terminal) openSlave(uid int, modes []byte) error {
	// Get the number of the slave device and unlock it, like ptsname(3) and unlockpt(3).
	var number int
	err := t.control(func(fd int) (err error) {
		number, err = unix.IoctlGetInt(fd, unix.TIOCGPTN)
		return errors.Join(err, unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0), setModes(fd, modes))
	})
	if err != nil {
		return err
	}

	t.slave, err = os.OpenFile(fmt.Sprint("/dev/pts/", uint32(number)), os.O_RDWR|syscall.O_NOCTTY, 0)
	if err != nil {
		return err
	}

	return t.slave.Chown(uid, -1)
}

// close closes both ends. It ignores errors, because either may be closed already or nil.
func (t *terminal) close() {
	_ = t.master.Close()
	_ = t.slave.Close()
}

// control calls f with the descriptor of the master.
func (t *terminal) control(f func(fd int) error) (err error) {
	raw, failed := t.master.SyscallConn()
	if failed == nil {
		failed = raw.Control(func(fd uintptr) { err = f(int(fd)) })
	}

	return errors.Join(failed, err)
}

func (t *terminal) resize(columns, rows uint16) error {
	return t.control(func(fd int) error {
		return unix.IoctlSetWinsize(fd, unix.TIOCSWINSZ, &unix.Winsize{Col: columns, Row: rows})
	})
}

// maxRest bounds the output that is read after a program has ended, since its background jobs may continue to write.
const maxRest = 1 << 20

// output is what programs write to a terminal. After its deadline it returns what is already there, and then an error.
type output struct {
	t    *terminal
	rest int // bytes read after the deadline
}

// Read implements io.Reader.
func (o *output) Read(p []byte) (int, error) {
	n, err := o.t.master.Read(p)
	if !errors.Is(err, os.ErrDeadlineExceeded) || o.rest > maxRest {
		return n, err
	}

	err = o.t.control(func(fd int) (err error) {
		n, err = unix.Read(fd, p)
		return err
	})

	if n <= 0 {
		return 0, errors.Join(err, os.ErrDeadlineExceeded)
	}

	o.rest += n
	return n, nil
}

// setModes applies the client's terminal modes to a terminal. modes is a list of one-byte opcodes with 32-bit values,
// as in RFC 4254, section 8. Only the control characters and the flags for line editing, echo and line endings are
// applied.
func setModes(fd int, modes []byte) error {
	t, err := unix.IoctlGetTermios(fd, unix.TCGETS)
	if err != nil {
		return err
	}

	t.Iflag |= unix.IUTF8
	characters := map[byte]int{
		ssh.VINTR:  unix.VINTR,
		ssh.VQUIT:  unix.VQUIT,
		ssh.VERASE: unix.VERASE,
		ssh.VKILL:  unix.VKILL,
		ssh.VEOF:   unix.VEOF,
		ssh.VSUSP:  unix.VSUSP,
	}

	flags := map[byte]struct {
		in  *uint32
		bit uint32
	}{
		ssh.ICRNL:  {&t.Iflag, unix.ICRNL},
		ssh.IXON:   {&t.Iflag, unix.IXON},
		ssh.IUTF8:  {&t.Iflag, unix.IUTF8},
		ssh.ISIG:   {&t.Lflag, unix.ISIG},
		ssh.ICANON: {&t.Lflag, unix.ICANON},
		ssh.ECHO:   {&t.Lflag, unix.ECHO},
		ssh.OPOST:  {&t.Oflag, unix.OPOST},
		ssh.ONLCR:  {&t.Oflag, unix.ONLCR},
	}

	for ; len(modes) >= 5 && modes[0] != 0; modes = modes[5:] {
		value := binary.BigEndian.Uint32(modes[1:])
		if i, ok := characters[modes[0]]; ok {
			t.Cc[i] = byte(value % 255) // SSH disables a character with 255, Linux with 0
		}

		if f, ok := flags[modes[0]]; ok && value == 0 {
			*f.in &^= f.bit
		} else if ok {
			*f.in |= f.bit
		}
	}

	return unix.IoctlSetTermios(fd, unix.TCSETS, t)
}
