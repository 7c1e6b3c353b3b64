package cli

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"regexp"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/internal/sleep"
)

// sessionCommand declares "muster session", which lists, replays and ends the SSH sessions that pass through
// agents.
func sessionCommand() command {
	return command{
		use:    "session",
		short:  "List, replay and end SSH sessions",
		plural: "sessions",
		example: "  muster session list --open\n  muster session play 5c1e9a07b2d43f60\n" +
			"  muster session kill 5c1e9a07b2d43f60",
		sub: []command{
			{
				use:     "list [HOST]",
				short:   "List the SSH sessions of the last 90 days, newest first",
				route:   "hostsessions.list",
				extra:   1,
				list:    true,
				example: "  muster session list --open\n  muster session list Prod/web1",
				long: `List the SSH sessions of the last 90 days, newest first. You see your own sessions, and all sessions
on the hosts that you administer. Sessions on deleted hosts are included.`,
				columns: output.Columns("ID", "id", "ENVIRONMENT", "environment", "HOST", "host", "ACCOUNT", "account",
					"USER", "user", "STARTED", "began", "ENDED", "ended", "REASON", "reason"),
				flags: func(f *pflag.FlagSet) {
					f.Bool("open", false, "list only sessions that are still open")
					limitFlag(f)
				},
				request: func(s *session, op *client.Op) error {
					if len(s.args) > 0 {
						op.Query.Set("host", s.args[0])
					}

					// requestNewest sets the limit and the order, but this list is always sorted newest first.
					defer op.Query.Del("order")
					return requestNewest(s, op)
				},
			},
			{
				use:     "request HOST",
				short:   "Request an hour of SSH access to a host that requires approval",
				route:   "host.ssh.request",
				columns: output.Columns("UNTIL", "until"),
				long: `Request SSH access to a host whose environment requires approval for sessions. Access lasts for one
hour from the approval, and open sessions end when the hour is over.`,
			},
			{
				use:   "play ID",
				short: "Play the recording of a session",
				route: "hostsessions.recording.show",
				raw:   true,
				send:  play,
				long: `Play the recording of a session's terminal output. Commands, SFTP paths and port forwards appear in
brackets. Pauses are shortened to 2 seconds, and skipped if the output is not a terminal.

You must be an administrator of the host. Playing a recording is logged in the audit log.`,
				example: "  muster session play 5c1e9a07b2d43f60 --speed 4\n" +
					"  muster session play 5c1e9a07b2d43f60 | " +
					"grep -a passwd\n" +
					"  muster session play 5c1e9a07b2d43f60 --cast > web1.cast && asciinema play web1.cast",
				flags: func(f *pflag.FlagSet) {
					f.Float64("speed", 1, "playback speed, as a `FACTOR` of the original speed")
					f.Bool("cast", false, "print the recording in the asciicast v2 format instead of playing it")
				},
			},
			{
				use:   "delete ID",
				short: "Delete the recording of a session to free space",
				route: "hostsessions.recording.delete",
				long: "Delete a recording from all nodes. You must be an administrator of the organization. " +
					"The session stays listed, and\nthe audit log records the deletion.",
				example: "  muster session list -o yaml           # see size and user\n" +
					"  muster session delete 5c1e9a07b2d43f60",
			},
			{
				use:     "kill ID",
				short:   "End one of your sessions, or any session on a host that you administer",
				route:   "hostsessions.kill",
				example: "  muster session kill 5c1e9a07b2d43f60",
			},
		},
	}
}

const longestPause = 2 * time.Second

// play replays the recording of an SSH session. On a terminal it keeps the original timing, scaled by --speed and with
// pauses limited to longestPause. With --cast, it prints the recording unchanged.
func play(s *session, op client.Op) error {
	if s.on("cast") {
		return s.cl.Stream(s.ctx, op, nil, 0, s.out.W)
	}

	speed, err := s.cmd.Flags().GetFloat64("speed")

	// The negated comparison also rejects NaN.
	if err != nil || !(speed > 0) {
		return usagef("--speed %s: specify a number above 0", s.text("speed"))
	}

	var cast bytes.Buffer // all of it, because the server does not wait for a slow reader
	if err := s.cl.Stream(s.ctx, op, nil, 0, &cast); err != nil {
		return err
	}

	paced := output.IsTerminal(s.out.W)
	if paced {
		defer fmt.Fprint(s.out.W, "\x1b[m\x1b[?25h\n") // reset the colors and show the cursor
	}

	return playCast(&cast, s.out.W, func(pause time.Duration) error {
		if paced {
			sleep.For(s.ctx, min(time.Duration(float64(pause)/speed), longestPause))
		}

		return s.ctx.Err()
	})
}

// playCast writes the terminal output of an asciicast v2 recording to w. Before each piece, it calls wait with the time
// that passed since the previous one.
func playCast(cast io.Reader, w io.Writer, wait func(time.Duration) error) error {
	in := json.NewDecoder(cast)
	if err := in.Decode(new(struct{})); err != nil { // the header
		return fmt.Errorf("playing the recording: %w", err)
	}

	var before float64
	var filter screenFilter
	for in.More() {
		var at float64
		var code, text string
		if err := in.Decode(&[]any{&at, &code, &text}); err != nil {
			return fmt.Errorf("playing the recording: %w", err)
		}

		if code != "o" {
			continue
		}

		if err := wait(time.Duration((at - before) * float64(time.Second))); err != nil {
			return fmt.Errorf("playing the recording: %w", err)
		}

		if _, err := io.WriteString(w, filter.pass(text)); err != nil {
			return fmt.Errorf("playing the recording: %w", err)
		}

		before = at
	}

	return nil
}

// screenFilter passes text and the escape sequences that draw. The recorded user chose the output, and other sequences
// could type into the viewer's shell or write to the clipboard.
type screenFilter struct{ partial string }

var (
	drawing       = regexp.MustCompile(`^\x1b(\[[0-9;:]{0,64}[@A-HJ-MPSTXdfmr]|\[\?(25|7)[hl]|[78DM]|\(B)`)
	otherSequence = regexp.MustCompile(`^\x1b(\[[0-?]{0,64}[ -/]{0,2}[@-~]|\][^\x07\x1b\n]{0,256}(\x07|\x1b\\)|[=>])`)
	unfinished    = regexp.MustCompile(`^\x1b(\[[0-?]{0,64}|\()?$`)
)

// pass filters the next piece of recorded output. It keeps text and the escape sequences that draw, and drops other
// sequences and control characters. A sequence that is cut off at the end is held back until the next call.
func (f *screenFilter) pass(text string) string {
	var out strings.Builder
	text = f.partial + text
	f.partial = ""
	for text != "" {
		end := strings.IndexFunc(text, func(r rune) bool {
			return unicode.IsControl(r) && !strings.ContainsRune("\r\n\t\b", r)
		})
		if end < 0 {
			end = len(text)
		}

		out.WriteString(text[:end])
		text = text[end:]
		if text == "" || unfinished.MatchString(text) {
			f.partial = text
			break
		}

		// text now starts with a control character. If that begins a harmless sequence, such as a color or a cursor movement,
		// copy it. Then skip the whole sequence, or just the character if it begins none that is known.
		sequence := drawing.FindString(text)
		out.WriteString(sequence)
		_, size := utf8.DecodeRuneInString(text)
		text = text[max(len(sequence), len(otherSequence.FindString(text)), size):]
	}

	return out.String()
}
