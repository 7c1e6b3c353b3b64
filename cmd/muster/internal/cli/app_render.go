package cli

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
	"github.com/muster-hq/muster/internal/freemarker"
)

func delimiterFlags(f *pflag.FlagSet) {
	f.String("template", "", "render the template in this `FILE`; - reads standard input")
	f.String("start", "", "`TEXT` that opens an expression in the template (default ${)")
	f.String("end", "", "`TEXT` that closes an expression in the template (default })")
}

// appRenderCommand declares "muster app render", which shows what templates produce, with or without a server.
func appRenderCommand() command {
	return command{
		use:   "render [APPLICATION] [FILE]",
		short: "Preview an application, one of its files or a template with a host's settings",
		long: `Show an application as the host in --host would receive it, whether or not it is installed there.
With FILE, print that file of an installed application as it would be written on the host. Nothing
is saved, and secrets are masked.

With --template, render a local template with the settings of a host, or of an application on that
host. To render it without a server, pass the settings in a JSON file with --data instead of --host.
If the template has an error, the command then prints "line N, column N: ..." and exits with status
1.`,
		example: `  muster app render nginx --host web1
  muster app render nginx nginx.conf --host web1
  muster app render -f nginx.yaml --host web1
  muster app render nginx --template nginx.conf --host web1
  muster app render --template nginx.conf --data settings.json`,
		in:      []string{"env", "host"},
		secrets: true,
		run:     renderApp,
		flags:   fileFlag("render the application in this JSON or YAML `FILE`; - reads standard input"),
		variants: []command{
			{
				when:   "data",
				use:    "render",
				access: offline,
				raw:    true,
				run:    renderTemplate,
				flags: func(f *pflag.FlagSet) {
					delimiterFlags(f)
					f.String("data", "", "take the settings for --template from this JSON `FILE`; - reads standard input")
				},
			},
			{
				when:    "template",
				use:     "render [APPLICATION]",
				in:      []string{"env", "host"},
				secrets: true,
				raw:     true,
				flags:   delimiterFlags,
				run: func(s *session) error {
					return command{route: "host.preview", extra: 1, raw: true, request: preview}.call(s)
				},
			},
		},
	}
}

// renderApp prints a file of an application, or the whole application, for the host in --host.
func renderApp(s *session) error {
	if len(s.args) == 2 {
		return command{route: "host.applications.files.show", raw: true}.call(s)
	}

	s.reported = true // the request is a POST, but changes nothing
	return command{route: "host.preview", extra: 1, request: expandRequest, send: printExpansion}.call(s)
}

// renderTemplate implements "muster app render --data", which renders a template with JSON data and needs no server. A
// template error is printed without the usual prefix, and nothing is written to standard output.
func renderTemplate(s *session) error {
	file := s.text("template")
	data := s.text("data")
	opts := freemarker.Options{Start: s.text("start"), End: s.text("end")}
	switch {
	case file == "" || data == "":
		return usagef("rendering without a server needs both files: pass --template FILE and --data FILE")
	case file == "-" && data == "-":
		return usagef("standard input can be read only once: pass a file to either --template or --data")
	}

	text, err := renderWithData(s, file, data, opts)
	if wrong := new(freemarker.Error); errors.As(err, &wrong) {
		s.note("%s", err)
		return &statusError{exitFailed, err, true}
	}

	if err != nil {
		return err
	}

	_, err = io.WriteString(s.out.W, text)
	return err
}

func renderWithData(s *session, file, data string, opts freemarker.Options) (string, error) {
	src, err := readLimited(s, file, freemarker.MaxTemplateBytes)
	if err != nil {
		return "", err
	}

	raw, err := readLimited(s, data, freemarker.MaxDataBytes)
	if err != nil {
		return "", err
	}

	budget := freemarker.NewBudget(s.ctx)
	t, err := freemarker.Parse(budget, file, string(src), opts)
	if err != nil {
		return "", err
	}

	values, err := freemarker.DecodeJSON(raw)
	if err != nil {
		return "", fmt.Errorf("the data: %w", err)
	}

	return t.Render(budget, values)
}

// readLimited reads a file, or standard input for "-". It reads one byte more than the limit, so that the renderer can
// report the limit.
func readLimited(s *session, path string, limit int64) ([]byte, error) {
	in := s.cmd.InOrStdin()
	if path != "-" {
		f, err := os.Open(path)
		if err != nil {
			return nil, usageError(err)
		}

		defer f.Close() //nolint:errcheck // read only
		in = f
	}

	text, err := io.ReadAll(io.LimitReader(in, limit+1))
	if err != nil {
		return nil, usageError(fmt.Errorf("reading %s: %w", path, err))
	}

	return text, nil
}

func preview(s *session, op *client.Op) error {
	if s.text("template") == "" {
		return usagef("the template is missing: pass --template FILE, or --template - to read standard input")
	}

	src, err := readLimited(s, s.text("template"), freemarker.MaxTemplateBytes)
	doc := spec.Preview{Template: string(src), Application: strings.Join(s.args, "")}
	start := s.text("start")
	end := s.text("end")
	if start != "" || end != "" {
		doc.Delimiter = &model.Delimiter{Start: start, End: end}
	}

	op.Body = doc
	return err
}

func expandRequest(s *session, op *client.Op) error {
	if s.on("show-secrets") {
		return usagef("--show-secrets works only for a single file: specify FILE after the application")
	}

	body := map[string]any{"application": strings.Join(s.args, ""), "expand": true}
	op.Body = body
	if s.text("file") == "" && strings.Join(s.args, "") == "" {
		return usagef("the application is missing: specify its name, or pass -f FILE")
	}

	doc, err := s.readDocument("applications.update")
	if s.text("file") != "" {
		body["document"] = doc
	}

	return err
}

// printExpansion prints an application with its templates rendered for one host. By default it prints YAML without the
// empty fields.
func printExpansion(s *session, op client.Op) error {
	doc, err := receive[[]byte](s, op)
	if err != nil {
		return err
	}

	if s.out.Format == "" || s.out.Format == "table" {
		fields, err := ordered.DecodeObject(doc)
		if err != nil {
			return err
		}

		for key, value := range fields.Map() {
			if list, ok := value.([]any); (ok && len(list) == 0) || value == "" || value == false {
				fields.RemoveValueForKey(key)
			}
		}

		s.out.Format = "yaml"
		doc = model.ToJSON(fields)
	}

	return s.out.PrintDocument(doc)
}
