package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"time"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/sleep"
)

func consoleCommand() command {
	return command{
		use:   "console HOST",
		short: "Print the output of a machine's serial console",
		route: "host.machine.console.show",
		send:  printConsole,
		long: `Print the output of a machine's serial console. Muster records the console while it creates, starts
or stops the machine, and while you are reading it. It keeps the last 256 KiB, and masks known
secrets. After a failed installation, the output also includes the end of the installer's log.`,
		example: "  muster machine provision web1 && muster machine console web1 --follow",
		flags:   func(f *pflag.FlagSet) { f.BoolP("follow", "f", false, "keep printing new output") },
		variants: []command{
			{
				when:  "screenshot",
				route: "host.machine.screen.show",
				raw:   true,
				send:  saveScreenshot,
				flags: func(f *pflag.FlagSet) {
					f.String("screenshot", "", "save a PNG screenshot to this `PATH` instead; - writes to standard output")
				},
			},
			{when: "vnc", short: "print the VNC address of the machine's " +
				"screen instead", route: "host.instance.vnc.show", send: printVNCAddress},
		},
	}
}

func saveScreenshot(s *session, op client.Op) error {
	png, err := receive[[]byte](s, op)
	if err != nil {
		return err
	}

	return s.writeOutput(s.text("screenshot"), func(f *os.File) error {
		_, err := f.Write(png)
		return err
	})
}

// printConsole prints the recorded output of a machine's serial console. With --follow, it keeps polling from its
// cursor until it is interrupted, and retries while the cluster is unavailable.
func printConsole(s *session, op client.Op) error {
	op.Query.Set("wait", "1s") // the recording may begin with this request
	for first := true; ; first = false {
		var out spec.ConsoleOutput
		err := s.cl.Call(s.ctx, op, &out)
		switch {
		case s.on("follow") && s.ctx.Err() != nil:
			return nil //nolint:nilerr // an interrupt is the normal way to stop following
		case !first && isTransient(err):
			sleep.For(s.ctx, time.Second)

			continue
		case err != nil:
			return err
		case s.out.IsDocument() && (first || out.Text != ""):
			err = s.out.PrintDocument(model.ToJSON(out))
		case out.Text == "" && !s.on("follow"):
			s.note("no output was recorded: pass --follow to wait for output")
		default:
			_, err = io.WriteString(s.out.W, out.Text)
		}

		if err != nil {
			return fmt.Errorf("printing the output: %w", err)
		}

		if !s.on("follow") {
			return nil
		}

		// Long-poll for the output that follows what was just printed.
		op.Query.Set("after", out.Cursor)
		op.Query.Set("wait", "20s")
	}
}

func printVNCAddress(s *session, op client.Op) error {
	doc, err := receive[json.RawMessage](s, op)
	if err != nil {
		return err
	}

	if s.out.IsDocument() {
		return s.out.PrintDocument(doc)
	}

	var at struct{ Hostname, Port string }
	if err := json.Unmarshal(doc, &at); err != nil {
		return fmt.Errorf("reading the address: %w", err)
	}

	if at.Hostname == "" {
		return errors.New("the machine has no console")
	}

	_, err = fmt.Fprintln(s.out.W, net.JoinHostPort(at.Hostname, at.Port))
	return err
}
