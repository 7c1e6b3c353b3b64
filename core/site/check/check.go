// Package check finds the mistakes in a site without a server or a machine. See DESIGN.md.
package check

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/site/sitedir"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/yamldoc"
	"github.com/muster-hq/muster/fsm/state"
)

// Report is the result of Check. Its messages start with a file and a line, and are sorted by them.
type Report struct {
	Tree     *sitedir.Site // may be nil if there are mistakes
	Mistakes []string      // what the server would refuse, or what would fail on hosts
	Warnings []string      // what is probably not meant

	checker *checker
}

// Check reads the site in dir without its secrets, and returns everything that is wrong with it. It returns an error
// only if the site can't be read, or if ctx ends.
func Check(ctx context.Context, dir string) (Report, error) {
	tree, err := sitedir.ReadSitePartly(dir, sitedir.SiteOptions{Trust: sitedir.Untrusted})
	report := Report{Tree: tree}
	if invalid, ok := errors.AsType[*model.Error](err); ok {
		report.Mistakes = invalid.Messages
	} else if err != nil {
		return report, err
	}

	if tree == nil {
		return report, nil
	}

	c := newChecker(ctx, tree)
	c.mistakes = slices.Clone(tree.Mistakes)
	c.checkTexts()
	c.checkAsServer()
	c.checkSamples()
	c.checkSecrets()
	if err == nil { // an invalid object would make the objects that name it look wrong too
		c.checkObjects(tree.Declarations)
	}

	if err == nil { // a broken application may not have read its files
		for _, text := range tree.IgnoredFiles() {
			c.warnings = append(c.warnings, yamldoc.Message{Text: text})
		}
	}

	return Report{tree, sortByPosition(c.mistakes), sortByPosition(c.warnings), c}, ctx.Err()
}

// Warnings is like Check for a valid site, but renders nothing and returns only the warnings.
func Warnings(ctx context.Context, tree *sitedir.Site) []string {
	c := newChecker(ctx, tree)
	c.checkTexts()
	return sortByPosition(c.warnings)
}

// CheckTemplates returns the server's error for the first template of an application that can't be parsed. contents has
// the contents of its files by name.
func CheckTemplates(app *model.Application, contents map[string][]byte) error {
	rows := state.NewStatic()
	if err := plan.CheckApplication(rows, &model.ApplicationRow{Document: *app}); err != nil {
		return err
	}

	for i := range app.Files {
		if f := &app.Files[i]; f.Content == nil {
			if err := plan.CheckTemplate(rows, "", f, contents[f.Name]); err != nil {
				path := model.ItemPath("files", i)
				return model.InvalidAt(path, "%s: %v", path, err).AtLine(plan.TemplateLine(err))
			}
		}
	}

	return nil
}

// findings collects messages.
type findings struct{ mistakes, warnings []yamldoc.Message }

func (f *findings) fail(at *yamldoc.Node, format string, args ...any) {
	f.mistakes = append(f.mistakes, at.Messagef(format, args...))
}

func (f *findings) warn(at *yamldoc.Node, format string, args ...any) {
	f.warnings = append(f.warnings, at.Messagef(format, args...))
}

// failedLines returns the positions of the mistakes so far, in the form of yamldoc.Node.At.
func (f *findings) failedLines() map[string]bool {
	lines := map[string]bool{}
	for _, message := range f.mistakes {
		lines[message.File+":"+strconv.Itoa(message.Line)] = true
	}

	return lines
}

// sortByPosition returns the texts of messages, sorted by file and line and without duplicates.
func sortByPosition(messages []yamldoc.Message) (texts []string) {
	slices.SortFunc(messages, func(a, b yamldoc.Message) int {
		return cmp.Or(cmp.Compare(a.File, b.File), cmp.Compare(a.Line, b.Line), cmp.Compare(a.Text, b.Text))
	})

	for _, message := range messages {
		texts = append(texts, message.Text)
	}

	return slices.Compact(texts)
}
