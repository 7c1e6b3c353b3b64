package cli

import (
	"bytes"
	"encoding/json"
	"net/url"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
	"github.com/muster-hq/muster/fsm/model/yamldoc"
)

func apiCommand() command {
	return command{
		use:   "api METHOD PATH",
		short: "Send any request to the REST API with your login",
		long: `Send a request to the REST API with your login, and print the response. Use this for features that
have no command, such as ComodIT's host groups. The server documents all routes at /api/docs.

PATH is relative to /api and can include a query string. {org} in the path is replaced with your
organization. The command neither waits for hosts nor masks secrets. To preview a change, add
?dry_run=true to the path. To mask secrets, add ?obfuscate=true.`,
		example: `  muster api GET organizations/{org}/hostgroups
  muster api POST organizations/{org}/hostgroups -f frontends.yaml
  muster api PUT organizations/{org}/hostgroups/frontends --field description=Shop
  muster api POST organizations/{org}/applications/web/thumb --upload picture.png`,
		run: callAPI,
		flags: func(f *pflag.FlagSet) {
			f.StringP("file", "f", "", "send this JSON or YAML `FILE` as the JSON body; - reads standard input")
			f.StringArray("field", nil, "set a string field of the JSON body, as `KEY=VALUE`; may be repeated")
			f.String("upload", "", "upload the file at this `PATH` as a multipart form; - reads standard input")
		},
	}
}

func callAPI(s *session) error {
	method := strings.ToUpper(s.args[0])
	if !slices.Contains([]string{"GET", "POST", "PUT", "PATCH", "DELETE"}, method) {
		return usagef("%q is not a supported HTTP method: specify GET, POST, PUT, PATCH or DELETE", s.args[0])
	}

	path, err := apiPath(s, s.args[1])
	if err != nil {
		return err
	}

	response, err := sendRaw(s, method, path)
	switch {
	case err != nil:
		return err
	case len(bytes.TrimSpace(response)) == 0:
		return nil
	case json.Valid(response) && (s.out.IsDocument() || output.IsTerminal(s.out.W)):
		return s.out.PrintDocument(response)
	}

	// Anything else may be the content of a file, which must stay as it is.
	_, err = s.out.W.Write(response)
	return err
}

// apiPath returns a path below the root of the API, with the organization in place of {org}.
func apiPath(s *session, path string) (string, error) {
	if strings.Contains(strings.Split(path, "?")[0], "://") {
		return "", usagef("PATH must not be a full URL: specify only the part after /api, and pass the server with --server")
	}

	path = strings.TrimPrefix(strings.TrimLeft(path, "/"), "api/")
	if !strings.Contains(path, "{org}") {
		return path, nil
	}

	org, err := s.organization()
	return strings.ReplaceAll(path, "{org}", url.PathEscape(org)), err
}

// sendRaw sends a request with the body that the flags specify, and returns the response.
func sendRaw(s *session, method, path string) ([]byte, error) {
	upload := s.text("upload")
	if upload == "" {
		body, err := rawBody(s)
		if err != nil {
			return nil, err
		}

		return s.cl.Do(s.ctx, method, path, body)
	}

	if other := s.firstPassed([]string{"file", "field"}); other != "" {
		return nil, usagef("pass --upload or --%s, not both", other)
	}

	content, err := s.readInput(upload)
	if err != nil {
		return nil, err
	}

	return s.cl.DoUpload(s.ctx, method, path, filepath.Base(upload), content)
}

// rawBody returns the document in --file as JSON, with the fields in --field. It returns nil without these flags.
func rawBody(s *session) ([]byte, error) {
	fields, err := s.pairs("field")
	file := s.text("file")
	if err != nil || (file == "" && fields == nil) {
		return nil, err
	}

	text := []byte("{}")
	if file != "" {
		if text, err = s.readInput(file); err != nil {
			return nil, err
		}
	}

	value, err := yamldoc.DecodeText(text)
	if err != nil {
		return nil, usagef("%s: %s", file, err)
	}

	for _, field := range fields {
		object, ok := value.(*ordered.Object)
		if !ok {
			return nil, usagef("%s is not an object, so it has no fields: omit --field", file)
		}

		object.SetValueForKey(field.Key, field.Value)
	}

	return model.ToJSON(value), nil
}
