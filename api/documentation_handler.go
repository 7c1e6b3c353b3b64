package api

import (
	"bytes"
	"fmt"
	"net/http"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/docs/reference"
	"github.com/muster-hq/muster/fsm/state"
)

// newDocumentation returns the OpenAPI document of a server below root.
func newDocumentation(root string) []byte {
	return bytes.Replace(reference.OpenAPI, []byte(`"servers":[{"url":"/api"}]`),
		fmt.Appendf(nil, `"servers":[{"url":%q}]`, root), 1)
}

// documentationEndpoints returns the endpoints for the OpenAPI document and the reference of resource types. They need
// no credentials, because every copy of Muster has the same content.
func documentationEndpoints() map[string]endpoint {
	return map[string]endpoint{
		"collections.list": {
			secrets: noSecrets,
			run: func(*call, *state.View, scope) (any, error) {
				all, err := spec.ListResourceTypes()
				return list(all), err
			},
		},
		"collections.show": {
			secrets: noSecrets,
			run: func(c *call, _ *state.View, _ scope) (any, error) {
				return spec.GetResourceType(c.params["name"])
			},
		},
		"openapi.show": {
			secrets: noSecrets,
			run: func(c *call, _ *state.View, _ scope) (any, error) {
				// Unlike other responses, this one may be cached and revalidated. It does not depend on the cluster's state, so its
				// ETag uses the epoch 0.
				c.header.Set("Cache-Control", "no-cache")
				response := reply{status: http.StatusOK, kind: kindJSON, body: c.srv.docs()}
				response.tag = tagOf(0, response)
				return withNotModified(c, response), nil
			},
		},
	}
}
