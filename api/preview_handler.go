package api

import (
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/appyaml"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/comodit/appformat"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/freemarker"
)

// Limits of converting applications. The YAML library needs a few kilobytes of memory for each value, and any member of
// an organization can send them.
const (
	maxConvertedBytes  = 1 << 20 // of YAML
	maxConvertedValues = 50_000
)

func errTooLargeToConvert() error {
	return model.Errorf(model.TooLarge,
		"the application is too large to edit here: use muster app edit, or edit its files one at a time")
}

func previewEndpoints() map[string]endpoint {
	return map[string]endpoint{
		"host.preview": {
			need:    model.PermView,
			body:    objectBody,
			secrets: marksSecrets,
			audit:   changesNothing,
			run:     previewTemplate,
		},
		"applications.convert": {
			need:    model.PermView,
			body:    largeBody,
			secrets: noSecrets, // the response has only what the caller has sent
			audit:   changesNothing,
			run:     convertApplication,
		},
	}
}

// convertApplication converts between an application's YAML and its document, for the web interface.
func convertApplication(c *call, view *state.View, _ scope) (any, error) {
	c.endpoint.read = withBody(func(_ *call, r state.Reader, at scope, request spec.ApplicationYAML) (any, error) {
		// Large input takes a while, so it counts toward the organization's share of expensive work.
		state.Admit(r, at.org.ID)
		if request.Document == nil {
			return expandYAML(request)
		}

		return printYAML(request)
	})

	return readWithBody(c, view)
}

func printYAML(request spec.ApplicationYAML) (any, error) {
	if request.YAML != "" || request.Name != "" {
		return nil, model.Errorf(model.Invalid, "specify either yaml and name, or document")
	}

	doc, err := ordered.DecodeObject(model.ToJSON(request.Document))
	if err != nil {
		return nil, err
	}

	if ordered.Count(doc) > maxConvertedValues {
		return nil, errTooLargeToConvert()
	}

	text, err := appyaml.Print(doc)
	return spec.ApplicationYAML{YAML: string(text)}, err
}

func expandYAML(request spec.ApplicationYAML) (any, error) {
	if len(request.YAML) > maxConvertedBytes {
		return nil, errTooLargeToConvert()
	}

	opts := appyaml.Options{Name: request.Name, MaxNodes: maxConvertedValues}
	app, err := appyaml.Read("", []byte(request.YAML), opts)
	if err != nil {
		return nil, err
	}

	if app.Document.Get("name") == nil {
		return nil, model.Errorf(model.Invalid, "name is missing: specify it in the request or in the YAML")
	}

	doc, err := model.Decode[model.Application](model.ToJSON(app.Document))
	return spec.ApplicationYAML{Document: &doc, Lines: app.Lines()}, err
}

// previewTemplate renders a template for a host and stores nothing. Secrets that the caller may not see are replaced by
// a mask before rendering, so conditions and loops in the template cannot reveal them either.
func previewTemplate(c *call, view *state.View, _ scope) (any, error) {
	// The route has a body, but otherwise works like a read, including the audit of secrets. c.endpoint is a copy.
	c.endpoint.read = withBody(func(c *call, r state.Reader, at scope, doc spec.Preview) (any, error) {
		if doc.Expand || doc.Document != nil {
			return previewApplication(c, r, at, doc)
		}

		options := freemarker.Options{}
		if doc.Delimiter != nil {
			options = freemarker.Options{Start: doc.Delimiter.Start, End: doc.Delimiter.End}
		}

		// If secrets are not masked, the output may contain them and the read must be audited.
		c.showsSecret = c.revealsSecrets(at)
		b, err := plan.Preview(r, at.org.ID, at.host.ID, doc.Application, doc.Context,
			doc.Template, options, c.shows(r, at), previewBoot(c, r, at))
		return raw(b), err
	})

	return readWithBody(c, view)
}

// readWithBody responds with c.endpoint.read, for a route that has a body but otherwise works like a read.
func readWithBody(c *call, view *state.View) (any, error) {
	if err := authorizeInView(c, view); err != nil {
		return nil, err
	}

	response, err := readAndAudit(c, view)
	response.tag = "" // the response depends on the request's body
	return response, err
}

// previewApplication returns an application as JSON, expanded as a host would receive it. Secrets are masked for
// everyone.
func previewApplication(c *call, r state.Reader, at scope, doc spec.Preview) (any, error) {
	hasTemplateFields := doc.Template != "" || doc.Context != "" || doc.Delimiter != nil
	if hasTemplateFields || (doc.Application == "" && doc.Document == nil) {
		return nil, model.Errorf(model.Invalid,
			"to expand an application, specify application or document, and no template, context or delimiter")
	}

	sees := c.sees(r, at)
	if _, _, err := lookup.InstallationByName(r, at.org.ID, at.host.ID, doc.Application); err != nil &&
		!sees(lookup.OwnerOf(at.org), false) {
		return nil, model.Errorf(model.Forbidden,
			"you may expand only the applications of this host: ask a member of the organization's group users")
	}

	if doc.Document != nil {
		if err := orchestrate.CheckPartCount(doc.Document); err != nil {
			return nil, err
		}

		if err := appformat.Translate(doc.Document); err != nil {
			return nil, err
		}
	}

	expanded, err := plan.PreviewApplication(r, at.host, doc.Application, doc.Document, sees)
	return raw(model.ToJSON(expanded)), err
}
