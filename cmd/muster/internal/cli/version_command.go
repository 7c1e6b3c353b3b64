package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"reflect"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model/ordered"
)

func versionCommand() command {
	return command{
		use:   "version",
		short: "Print the versions of this program and of the server",
		long: `Print the version of this program, and the server's version if you are logged in. The command
succeeds even if it can't reach the server. muster --version never contacts the server.

A server accepts changes from its own and the two previous minor versions of this program.`,
		example: "  muster version",
		access:  offline,
		run:     printVersions,
	}
}

func printVersions(s *session) error {
	versions := map[string]string{"version": s.cmd.Root().Version}
	text := "muster " + versions["version"] + "\n"
	if server, err := serverVersion(s); err != nil {
		s.note("The server's version is unknown: %s", output.OneLine(err.Error()))
	} else {
		versions["server"] = server
		text += "server " + output.OneLine(server) + "\n"
	}

	if s.out.IsDocument() {
		return s.out.PrintValue(versions)
	}

	_, err := io.WriteString(s.out.W, text)
	return err
}

func serverVersion(s *session) (string, error) {
	cl, err := s.connect()
	if err != nil {
		return "", err
	}

	ctx, cancel := context.WithTimeout(s.ctx, probeTimeout)
	defer cancel()

	server, err := cl.GetVersion(ctx)
	return server.Version, err
}

// decodeKnown decodes a response that the command is going to store or send back. It refuses the fields of a newer
// server, which T would lose. title names the response in that error.
func decodeKnown[T any](title string, response []byte) (value T, err error) {
	if err := checkKnown(title, reflect.TypeFor[T](), response); err != nil {
		return value, err
	}

	err = json.Unmarshal(response, &value)
	return value, err
}

// checkKnown returns an error if a response has a field that the type t lacks.
func checkKnown(title string, t reflect.Type, response []byte) error {
	doc, err := ordered.Decode(response)
	if err != nil {
		return fmt.Errorf("reading %s: %w", title, err)
	}

	return spec.CheckKnownFields(title, t, doc)
}
