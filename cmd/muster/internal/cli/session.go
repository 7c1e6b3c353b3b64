package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"sync"

	"github.com/spf13/cobra"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/core/appyaml"
	"github.com/muster-hq/muster/core/site/sitedir"
	"github.com/muster-hq/muster/fsm/model"
)

// session holds the state of one invocation of a client command. It is unrelated to login sessions and SSH sessions.
type session struct {
	out     output.Printer
	ctx     context.Context
	cl      *client.Client // nil for commands without the API
	cmd     *cobra.Command
	args    []string
	env     func(string) string // returns environment variables
	http    *http.Client        // nil means the client's default
	rollout *client.Rollout     // changes that this command caused

	verb    string                       // what the command does, such as "create"
	variant string                       // the flag that has selected a variant of the command, or ""
	org     string                       // caches the result of organization
	hosts   map[string]model.HostSummary // caches the results of lookUpHost

	isWaiting bool                // the command waits for the work that it starts or shows
	expected  model.OutcomeScope  // what the wait judges besides these changes
	paused    []map[string]string // path parameters of the hosts whose agents must confirm a pause

	restartTimeout func() // makes the default timeout of the current wait start again
	isSoaking      bool   // a host was in its soak when the command last asked

	destroyed []model.SiteMachine // the site's machines that are being destroyed

	siteMistake string // why the command's site cannot be read, in words that have no secrets, or ""

	application *appyaml.Application // the application that the command has read from text, or nil

	// These have decrypted the files of the site that the command has read, or are nil.
	vault *sitedir.Vault
	sops  *sitedir.SOPS

	unrefreshed []string  // names of the hosts that have not refreshed their package index for a patch
	cvePatch    *cvePatch // nil unless the command patches one vulnerability

	warnings sync.Map // the server's warnings that were printed, as keys

	review review // decides whether the user must confirm a request

	revisions createdRevisions
	awaiting  []string // names of the environments that get a release only by promotion

	isCompletion         bool // the shell asks for completions, so the user must not be prompted
	namedRollout         bool // the command has printed the id of its rollout
	reported             bool // the command has printed what it wrote
	isDescribedByRollout bool // the report starts with the rollout's description, in place of a confirmation

	// unfinished is the result of a command that has deliberately left something undone, unless its wait fails.
	unfinished error
}

func newSession(cmd *cobra.Command, args []string, env func(string) string) *session {
	s := &session{cmd: cmd, args: args, env: env, ctx: cmd.Context(), hosts: map[string]model.HostSummary{}}
	s.ctx = cmp.Or(s.ctx, context.Background())

	s.out = output.Printer{W: cmd.OutOrStdout(), Format: s.peek("output")}
	if s.peek("debug") == "true" {
		s.http = debugClient(cmd.ErrOrStderr())
	}

	return s
}

// text returns the value of a flag, or "" if the command does not have it. It marks the flag as used: see
// noteUnusedFlags.
func (s *session) text(flag string) string {
	if f := s.cmd.Flags().Lookup(flag); f != nil {
		return f.Value.String()
	}

	return ""
}

func (s *session) on(flag string) bool { return s.text(flag) == "true" }

// list returns the values of a repeatable flag.
func (s *session) list(flag string) []string {
	values, err := s.cmd.Flags().GetStringSlice(flag)
	if err != nil {
		values, _ = s.cmd.Flags().GetStringArray(flag) // nil: the command has no such flag
	}

	return values
}

// value returns the value of a flag, or of its variable: MUSTER_PASSWORD_FILE for --password-file.
func (s *session) value(flag string) string {
	return cmp.Or(s.text(flag), s.env("MUSTER_"+strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))))
}

// note prints a message for people to standard error. With --quiet, it prints nothing.
func (s *session) note(format string, args ...any) {
	if s.peek("quiet") != "true" {
		_, _ = fmt.Fprintln(s.cmd.ErrOrStderr(), fmt.Sprintf(format, args...)) // an error cannot be reported
	}
}

// warn prints a warning to standard error, even with --quiet.
func (s *session) warn(format string, args ...any) {
	_, _ = fmt.Fprintln(s.cmd.ErrOrStderr(), "warning:", fmt.Sprintf(format, args...)) // an error cannot be reported
}

// statusLine returns the line that shows progress on a terminal.
func (s *session) statusLine() statusLine {
	if s.peek("quiet") == "true" {
		return newStatusLine(io.Discard)
	}

	return newStatusLine(s.cmd.ErrOrStderr())
}

// readInput reads a file, or standard input for "-".
func (s *session) readInput(path string) (b []byte, err error) {
	if path == "-" {
		b, err = io.ReadAll(s.cmd.InOrStdin())
	} else {
		b, err = os.ReadFile(path)
	}

	if err != nil {
		return nil, usageError(fmt.Errorf("reading the document: %w", err))
	}

	return b, nil
}

// readSecret reads a secret from a file, without the final newline.
func readSecret(path string) (string, error) {
	b, err := os.ReadFile(path)
	if err != nil {
		return "", usageError(fmt.Errorf("reading a secret: %w", err))
	}

	secret := strings.TrimRight(string(b), "\r\n")
	if secret == "" {
		return "", usagef("%s is empty: write the secret into this file", path)
	}

	return secret, nil
}

// printStructs is printList for values that are not encoded yet.
func printStructs[T any](s *session, list []T, cols []output.Column) error {
	return s.printList(output.Documents(list), cols)
}

// writeIndented writes each line of text, such as a diff, after an indent and without its control characters.
func writeIndented(b *strings.Builder, indent, text string) {
	for line := range strings.Lines(text) {
		b.WriteString(indent + output.OneLine(strings.TrimSuffix(line, "\n")) + "\n")
	}
}

// receive sends a request, and returns its response as a T.
func receive[T any](s *session, op client.Op) (response T, err error) {
	err = s.cl.Call(s.ctx, op, &response)
	return response, err
}
