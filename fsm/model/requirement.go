package model

import (
	"encoding/json"
	"fmt"
	"strings"
)

// Limits of Application.FollowedBy and Application.Warnings.
const (
	maxRequirements = 10  // items in each list
	maxWarningBytes = 500 // size of one warning
)

// Follower is an application that has to be installed after another one.
type Follower struct {
	// Application is the application's name. A copy of the library application with this name also counts.
	Application string `json:"application"`
	// When is a condition. A host needs the application only if it is true.
	When json.RawMessage `json:"when,omitempty"`
}

// Matches reports whether an application is the one that f names.
func (f Follower) Matches(app *ApplicationRow) bool {
	return app.Name == f.Application || strings.HasPrefix(app.Document.CopyOf, f.Application+"@")
}

// Warning is advice about settings that are valid, but probably a mistake.
type Warning struct {
	// Text is the warning. It is not a template.
	Text string `json:"text"`
	// When is a condition. The warning appears only if it is true.
	When json.RawMessage `json:"when,omitempty"`
}

// validateRequirements checks FollowedBy and Warnings.
func (a *Application) validateRequirements(c *checker) {
	if max(len(a.FollowedBy), len(a.Warnings)) > maxRequirements {
		c.failAt("followedBy", "followedBy and warnings can each have at most %d items", maxRequirements)
		return
	}

	for _, follower := range a.FollowedBy {
		if err := CheckName("application", follower.Application); err != nil {
			c.failField("followedBy", "%v", err)
		}
	}

	for i, warning := range a.Warnings {
		if warning.Text == "" || len(warning.Text) > maxWarningBytes {
			c.failField(ItemPath("warnings", i), "text must have 1 to %d bytes", maxWarningBytes)
		}
	}
}

// requirementTemplates returns the templates in the conditions of FollowedBy and Warnings.
func (a *Application) requirementTemplates() (out []FieldTemplate) {
	for i, follower := range a.FollowedBy {
		for _, text := range TemplatesIn(follower.When) {
			out = append(out, FieldTemplate{fmt.Sprintf("followedBy[%d].when", i), text})
		}
	}

	for i, warning := range a.Warnings {
		for _, text := range TemplatesIn(warning.When) {
			out = append(out, FieldTemplate{fmt.Sprintf("warnings[%d].when", i), text})
		}
	}

	return out
}

// requirements copies the followers and warnings whose conditions are true to the expanded application.
func (x *expander) requirements() *ExpansionError {
	doc := &x.to.Document
	for _, follower := range x.from.Document.FollowedBy {
		applies, err := x.when(follower.When, nil)
		if err != nil {
			return &ExpansionError{Part: "followedBy", Path: "followedBy", Err: err}
		}

		if applies {
			doc.FollowedBy = append(doc.FollowedBy, Follower{Application: follower.Application})
		}
	}

	for _, warning := range x.from.Document.Warnings {
		applies, err := x.when(warning.When, nil)
		if err != nil {
			return &ExpansionError{Part: "warnings", Path: "warnings", Err: err}
		}

		if applies {
			doc.Warnings = append(doc.Warnings, Warning{Text: warning.Text})
		}
	}

	return nil
}
