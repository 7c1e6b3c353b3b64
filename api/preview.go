package api

import (
	"github.com/muster-hq/muster/api/auth"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/freemarker"
)

func previewEndpoints() map[string]endpoint {
	return map[string]endpoint{"host.preview": {need: auth.Read, body: objectBody, secrets: marksSecrets, audit: changesNothing, run: previewTemplate}}
}

// previewTemplate renders a template for a host and stores nothing. Callers who may not see secrets see a mask, which conditions
// and loops in the template get, too.
func previewTemplate(c *call, view *state.View, _ scope) (any, error) {
	c.endpoint.read = withBody(func(c *call, r state.Reader, at scope, doc spec.Preview) (any, error) {
		o := freemarker.Options{}
		if doc.Delimiter != nil {
			o = freemarker.Options{Start: doc.Delimiter.Start, End: doc.Delimiter.End}
		}
		b, err := plan.Preview(c.req.Context(), r, at.org.ID, at.host.ID, doc.Application, doc.Context, doc.Template, o, c.sees(r, at), c.previewBoot(r, at))
		c.showsSecret = !c.show(at.role).Obfuscate && at.role.May(auth.ReadSecret)
		return raw(b), err
	})
	response, err := c.readAndAudit(view)
	response.tag = "" // the response depends on the request's body
	return response, err
}
