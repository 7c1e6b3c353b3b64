package cli

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"runtime"
	"slices"
	"strings"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/core/comodit/appformat"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
)

const editHelp = `Change the fields that you pass as flags, and keep the other fields. With -f, replace the whole
object with a file, which resets any fields that the file omits.

Without flags, the command opens the object as YAML in $VISUAL, $EDITOR or vi, and saves it when you
exit the editor. If the server refuses your edit, the editor opens again with the reason at the top.
If someone else has changed the object in the meantime, nothing is saved, your edit is kept in a
file, and the exit status is 6.`

// editInEditor lets the user edit an object as YAML, and sends the result on the condition that the object has not
// changed on the server. Invalid text reopens the editor with the error at the top. Empty or unchanged text cancels the
// edit. After a failure, the temporary file is kept, so that the user's work is not lost.
func (n noun) editInEditor(s *session) error {
	show := client.Op{Name: n.Route + ".show"}
	update := client.Op{Name: n.Route + ".update"}
	if err := s.fill(&show, s.args); err != nil {
		return err
	}

	if err := s.fill(&update, s.args); err != nil {
		return err
	}

	if n.Name == "application" {
		// Edit an application as a whole, including the contents of its files.
		show.Query = withParam(show.Query, "contents")
		update.Query = withParam(update.Query, "parts")
	}

	var doc json.RawMessage
	etag, err := s.cl.CallTagged(s.ctx, show, &doc)
	if err != nil {
		return err
	}

	update.IfMatch = etag
	text, err := n.editable(doc)
	if err != nil {
		return err
	}

	dir, err := os.MkdirTemp("", "muster-edit-") // readable only by its owner, because a document may have secrets
	if err != nil {
		return fmt.Errorf("create a directory for the text: %w", err)
	}

	path := filepath.Join(dir, "document.yaml")
	var sendErr error
	for {
		edited, err := n.editor(s, path, text, sendErr)
		if err != nil {
			return fmt.Errorf("%w; your text is kept in %s", err, path)
		}

		switch {
		// The user left the rejected text unchanged, which means giving up.
		case bytes.Equal(bytes.TrimSpace(edited), bytes.TrimSpace(text)) && sendErr != nil:
			return fmt.Errorf("%w; your text is kept in %s", sendErr, path)
		case bytes.Equal(bytes.TrimSpace(edited), bytes.TrimSpace(text)), len(bytes.TrimSpace(edited)) == 0:
			s.note("nothing was changed")
			return os.RemoveAll(dir)
		}

		sendErr = n.send(s, update, edited)
		switch {
		// A PlanError carries the result of a dry run, so it counts as success.
		case sendErr == nil, errors.As(sendErr, new(*client.PlanError)):
			return errors.Join(sendErr, os.RemoveAll(dir))
		// Editing again can only fix invalid text, not a conflict or an unreachable server.
		case exitStatus(sendErr) != exitUsage && model.CodeOf(sendErr) != model.Invalid:
			return fmt.Errorf("%w; your text is kept in %s", sendErr, path)
		}

		text = edited
	}
}

// send sends the text as the new document, and prints the response.
func (n noun) send(s *session, op client.Op, text []byte) error {
	decode := func(text []byte) (*ordered.Object, error) { return decodeDocument("the text", text) }
	if n.Name == "application" {
		decode = s.decodeEditedApplication
	}

	doc, err := decode(text)
	if err != nil {
		return err
	}

	fields := doc.Map()
	if err := n.resetMissingFields(s, op, fields); err != nil {
		return err
	}

	op.Body = fields
	return command{columns: n.columns}.print(s, op)
}

// refusalLines is the number of lines in the comment that editor writes when it reopens refused text.
const refusalLines = 6

// editor writes text to path, opens it in the user's editor, and returns the edited text without its leading comments.
// lastErr is the error of the previous attempt, if any, and is shown in those comments.
func (n noun) editor(s *session, path string, text []byte, lastErr error) ([]byte, error) {
	head := "# " + n.word + " " + output.OneLine(s.args[0]) + "\n"
	if lastErr != nil {
		head += "#\n# It was not accepted:\n#   " + output.OneLine(lastErr.Error()) +
			"\n# Correct it, or leave it unchanged to cancel.\n"
	} else {
		head += "# " + cmp.Or(appformat.EditingAdvice(text), "This is the whole "+n.word+".") + " "
		head += "To cancel, leave the text unchanged or delete all of it.\n"
		if fields := n.elsewhere(); len(fields) > 0 {
			head += "# Use other commands to change these fields: " + strings.Join(fields, ", ") + ".\n"
		}
	}

	if err := os.WriteFile(path, append([]byte(head+"#\n"), text...), 0o600); err != nil {
		return nil, fmt.Errorf("write the text: %w", err)
	}

	editor := cmp.Or(s.env("VISUAL"), s.env("EDITOR"), "vi")

	cmd := exec.CommandContext(s.ctx, "sh", "-c", editor+` "$1"`, "sh", path) // it may have arguments, as with git
	if runtime.GOOS == "windows" {
		words := append(strings.Fields(editor), path)
		cmd = exec.CommandContext(s.ctx, words[0], words[1:]...)
	}

	cmd.Stdin = s.cmd.InOrStdin()
	cmd.Stdout = s.cmd.OutOrStdout()
	cmd.Stderr = s.cmd.ErrOrStderr()
	if err := cmd.Run(); err != nil {
		return nil, fmt.Errorf("the editor %q failed: set EDITOR to another one: %w", editor, err)
	}

	changed, err := os.ReadFile(path)
	for bytes.HasPrefix(changed, []byte("#")) {
		_, changed, _ = bytes.Cut(changed, []byte("\n"))
	}

	return changed, err
}

// elsewhere returns the fields that an update ignores, because they are computed or have commands of their own.
func (n noun) elsewhere() []string {
	fields := slices.Clone(n.Computed)
	if n.Settings {
		fields = append(fields, "settings")
	}

	if n.Files && n.Name != "application" {
		fields = append(fields, "files", "parameters")
	}

	return fields
}

// editable converts an object's JSON document to the YAML that the user edits. It omits the fields that the server
// sets, and those that an update ignores.
func (n noun) editable(doc json.RawMessage) ([]byte, error) {
	o, err := ordered.DecodeObject(output.WithGroupLabels(doc))
	if err != nil {
		return nil, fmt.Errorf("reading the document: %w", err)
	}

	for _, f := range n.uneditable() {
		o.RemoveValueForKey(f)
	}

	// An application's short forms omit unknown fields. Other objects keep them.
	if n.Name == "application" {
		if err := spec.CheckKnownFields("the application", reflect.TypeOf(n.New()), o); err != nil {
			return nil, err
		}

		return applicationYAML(doc)
	}

	var out bytes.Buffer
	err = output.Printer{W: &out, Format: "yaml"}.PrintValue(o)
	return out.Bytes(), err
}

// uneditable returns the fields that the server sets, and the fields that an update ignores.
func (n noun) uneditable() []string {
	return slices.Concat([]string{
		"uuid", "version", "organization", "state", "sync", "reason", "failedChanges", "pause", "created",
		"creator", "canPull", "canPush", "publishedAs", "purchasedAs",
		"locked", "site", "accessKey", "secretKey", "lastUsed", "disabled",
	}, n.elsewhere())
}
