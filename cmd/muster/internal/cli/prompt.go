package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"golang.org/x/term"

	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
)

// errCanceled means that the user canceled a question with Ctrl-C or SIGTERM.
var errCanceled = errors.New("canceled, and nothing was done")

// ask asks for a secret, which must not be empty. hint is added to the error.
func (s *session) ask(prompt, secret, hint string) (string, error) {
	answer, err := askSecret(s.ctx, s.cmd.InOrStdin(), s.cmd.ErrOrStderr(), prompt)
	if err != nil {
		return "", err
	}

	if answer == "" {
		return "", usagef("there is no %s on standard input: %s", secret, hint)
	}

	return answer, nil
}

// askSecret asks without echo on a terminal, or else reads the first line of in.
func askSecret(ctx context.Context, in io.Reader, prompt io.Writer, what string) (string, error) {
	text, err := askText(ctx, in, prompt, what, 4096)
	line, _, _ := strings.Cut(text, "\n")
	return strings.TrimSuffix(line, "\r"), err
}

// askText reads the user's input. On a terminal, it writes label to prompt and reads one line without echo. Otherwise
// it reads up to maxBytes from in. If ctx ends first, it restores the terminal and returns errCanceled. The blocked
// read cannot be interrupted, so its goroutine lives until the process exits.
func askText(ctx context.Context, in io.Reader, prompt io.Writer, label string, maxBytes int64) (string, error) {
	type answer struct {
		b   []byte
		err error
	}

	read := func() ([]byte, error) { return io.ReadAll(io.LimitReader(in, maxBytes)) }
	restoreTerminal := func() {}
	if f, ok := in.(*os.File); ok && term.IsTerminal(int(f.Fd())) {
		oldState, err := term.GetState(int(f.Fd()))
		if err != nil {
			return "", fmt.Errorf("look at the terminal: %w", err)
		}

		fmt.Fprintf(prompt, "%s: ", label)
		defer fmt.Fprintln(prompt)
		read = func() ([]byte, error) { return term.ReadPassword(int(f.Fd())) }
		restoreTerminal = func() { _ = term.Restore(int(f.Fd()), oldState) }
	}

	result := make(chan answer, 1)
	go func() {
		b, err := read()
		result <- answer{b, err}
	}()

	select {
	case <-ctx.Done():
		restoreTerminal()
		return "", errCanceled
	case a := <-result:
		if a.err != nil {
			return "", fmt.Errorf("read from standard input: %w", a.err)
		}

		return string(a.b), nil
	}
}

// confirm prints a question and asks the user to type a word, unless --yes is set.
func (s *session) confirm(word, text string) error {
	if s.on("yes") {
		return nil
	}

	// Reading from a pipe could block a CI job forever, or consume the rest of a script.
	in := s.cmd.InOrStdin()
	if _, isFile := in.(*os.File); isFile && !output.IsTerminal(in) {
		_, _ = fmt.Fprintln(s.cmd.ErrOrStderr(), text)
		return fmt.Errorf("%w: pass --yes", errNoTerminal)
	}

	_, _ = fmt.Fprintf(s.cmd.ErrOrStderr(), "%s\nType %s to continue: ", text, word)

	// The read cannot be interrupted, so after Ctrl-C its goroutine lives until the process exits.
	answer := make(chan string, 1)
	go func() {
		var typed string
		_, _ = fmt.Fscanln(in, &typed) // an error leaves it empty
		answer <- typed
	}()

	select {
	case <-s.ctx.Done():
		_, _ = fmt.Fprintln(s.cmd.ErrOrStderr())
		return errCanceled
	case typed := <-answer:
		if typed != word {
			return usagef("not confirmed, nothing was changed: type %s, or pass --yes", word)
		}

		return nil
	}
}

// errNoTerminal means that a command needs confirmation and cannot ask for it.
var errNoTerminal = usagef("not confirmed, nothing was changed, because there is no terminal to ask on")
