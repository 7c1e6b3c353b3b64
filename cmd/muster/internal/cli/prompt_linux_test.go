package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/internal/testenv"
)

// Ctrl-C cancels the question for a password, and restores the echo of the terminal.
func TestCancelPassword(t *testing.T) {
	_, terminal := testenv.Terminal(t)

	// It is not closed: the read that goes on sets what was the terminal's mode at its end, by the number of the
	// descriptor.
	pipe, open, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}

	defer open.Close() //nolint:errcheck // as above
	for name, in := range map[string]io.Reader{"a terminal": terminal, "a pipe": pipe} {
		ctx, stop := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() {
			_, err := askSecret(ctx, in, io.Discard, "Password")
			ended <- err
		}()

		if in == terminal {
			awaitEcho(t, terminal, false)
		}

		stop()
		if err := <-ended; !errors.Is(err, errCanceled) {
			t.Errorf("%s: %v", name, err)
		}
	}

	awaitEcho(t, terminal, true)
}

// awaitEcho waits until the terminal's echo is on or off.
func awaitEcho(t *testing.T, terminal *os.File, want bool) {
	t.Helper()
	poll.Until(t, fmt.Sprintf("the terminal's echo to be %v", want), func() bool {
		state, err := unix.IoctlGetTermios(int(terminal.Fd()), unix.TCGETS)
		if err != nil {
			t.Fatal(err)
		}

		return (state.Lflag&unix.ECHO != 0) == want
	})
}
