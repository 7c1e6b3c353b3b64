package cli

import (
	"encoding/json"
	"fmt"
	"strings"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/core/appyaml"
	"github.com/muster-hq/muster/core/comodit/appformat"
	"github.com/muster-hq/muster/fsm/model/ordered"
)

// decodeApplication returns the document for an application's JSON or YAML. file is the path of the text, or "-".
// Unless the text names the application, the command's argument does, or else the file's name.
func (s *session) decodeApplication(file string, text []byte) (*ordered.Object, error) {
	app, err := appyaml.ReadFile(file, text, strings.Join(s.args, ""))
	if err != nil {
		return nil, usageError(err)
	}

	s.application = app
	s.noteWarnings(app.Warnings())
	return app.Document, nil
}

// decodeEditedApplication is like decodeApplication, for the text that an editor has saved.
func (s *session) decodeEditedApplication(text []byte) (*ordered.Object, error) {
	// Errors are shown in the editor, where a comment precedes the text, so their line numbers must count it.
	shown := strings.Repeat("\n", refusalLines) + string(text)
	app, err := appyaml.Read("", []byte(shown), appyaml.Options{Name: s.args[0]})
	if err != nil {
		return nil, usageError(err)
	}

	s.application = app
	return app.Document, nil
}

// checkKeepsFormat returns a usage error if an update would convert an application, although the file that the command
// has read doesn't ask for that.
func (s *session) checkKeepsFormat(update client.Op) error {
	if s.application == nil || !s.application.ImpliesFormat {
		return nil
	}

	name := update.Params["app"]
	current, err := s.cl.Direct().GetApplication(s.ctx, update.Params["org"], name, client.WithObfuscate(true))
	if err != nil {
		return err
	}

	if err := appformat.CheckKept(&current); err != nil {
		return usageError(err)
	}

	return nil
}

// withApplicationLines adds positions to the server's errors about the application that the command has read, if any.
func (s *session) withApplicationLines(err error) error {
	if s.application == nil {
		return err
	}

	return s.application.Locate(err)
}

// showApplication prints an application. By default and as YAML, it prints what a person would write, so that the
// output can be edited and applied.
func showApplication(s *session, op client.Op) error {
	isYAML := s.out.Format == "yaml" || (s.out.Format == output.Table && !s.cmd.Flags().Changed("output"))
	if isYAML {
		op.Query = withParam(op.Query, "contents")
	}

	doc, err := receive[json.RawMessage](s, op)
	if err != nil {
		return err
	}

	if !isYAML {
		return s.out.PrintOne(doc, appNoun().columns)
	}

	text, err := applicationYAML(doc)
	if err != nil {
		return err
	}

	fields := output.Parse(doc)
	if site := output.Field(fields, "site"); site != "" {
		text = fmt.Appendf(nil, "# The site %s manages this application.\n%s", output.OneLine(site), text)
	}

	if all, _ := fields.(map[string]any); all["locked"] == true {
		text = append([]byte("# This application is locked.\n"), text...)
	}

	_, err = s.out.W.Write(text)
	return err
}

// applicationYAML returns an application's JSON document as YAML with short forms.
func applicationYAML(doc json.RawMessage) ([]byte, error) {
	app, err := ordered.DecodeObject(doc)
	if err != nil {
		return nil, fmt.Errorf("reading the application: %w", err)
	}

	return appyaml.Print(app)
}
