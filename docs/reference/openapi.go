// Package reference embeds the generated document of this directory that the server also serves.
package reference

import _ "embed"

// OpenAPI is the OpenAPI 3.1 document of the REST API. To update it, run go generate ./api/spec.
//
//go:embed openapi.json
var OpenAPI []byte
