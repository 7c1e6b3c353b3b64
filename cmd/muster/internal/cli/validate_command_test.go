package cli

import (
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/core/site"
	"github.com/muster-hq/muster/core/site/check"
	"github.com/muster-hq/muster/core/site/sitedir"
	"github.com/muster-hq/muster/fsm/model"
)

// validSites returns small sites that together have an object of every type, by the path of the part to vary.
func validSites() map[string]string {
	const app = `applications: {web: {services: [{name: nginx}]}}, environments: {Dev: {}}, `
	const flow = app + `workflows: {x: {steps: [reboot]}, w: `
	return map[string]string{
		"":                   `settings: {a: 1}`,
		"environments.Dev":   `environments: {Dev: {}}`,
		"roles.Dev":          app + `roles: {Dev: {hosts: '*', applications: [web]}}`,
		"hosts.Dev/h":        app + `hosts: {Dev/h: {labels: {a: b}, applications: {web: {services: [{name: nginx}]}}}}`,
		"hostgroups.g":       app + `hosts: {Dev/h: {}}, hostgroups: {g: {hosts: [{environment: Dev, host: h}]}}`,
		"workflows.w":        flow + `{steps: [{service: {app: web, name: nginx, action: restart}}]}}`,
		"workflows.w.stages": flow + `{stages: [{workflow: x, hosts: '*'}]}}`,
		"workflows.w.action": flow + `{schedule: '0 3 * * *', action: {do: reapply, host: Dev/h}}}, hosts: {Dev/h: {}}`,
		"platforms.p":        `platforms: {p: {driver: free, parameters: [{key: k}], settings: {a: 1}}}`,
		"distributions.d":    `distributions: {d: {files: [{name: f, content: x}], parameters: [{key: k}]}}`,
		"applications.web":   `applications: {web: {files: [{path: /f, content: x}], parameters: [{key: k}]}}`,
		"notifications.n":    `notifications: {n: {channel: SLACK, value: '{"webHookUrl": "https://example.org/in"}'}}`,
		"webhooks.w": `webhooks: {w: {serverName: example.org, protocol: HTTPS, method: POST, path: /in,
			authenticationMethod: NO_AUTH, headers: [{name: a, value: b}]}}`,
	}
}

// siteSchema is a part of the JSON Schema of a site.
type siteSchema struct {
	Type                 any
	AnyOf                []siteSchema
	Properties           map[string]siteSchema
	AdditionalProperties json.RawMessage
	Items                *siteSchema
}

// siteVariant is a value in which the part at a path is replaced.
type siteVariant struct {
	path  string
	value any
}

// variants returns copies of a value, each with one key set to something doubtful of the right type.
func (s siteSchema) variants(path string, value any) (all []siteVariant) {
	for _, form := range s.AnyOf {
		all = append(all, form.variants(path, value)...)
	}

	fields, _ := value.(map[string]any)
	for key, field := range s.fieldsOf(fields) {
		for _, v := range field.variants(strings.TrimPrefix(path+"."+key, "."), fields[key]) {
			changed := map[string]any{}
			maps.Copy(changed, fields)
			changed[key] = v.value
			all = append(all, siteVariant{v.path, changed})
		}
	}

	// A new object in a list would only lack its required keys.
	if items, _ := value.([]any); s.Items != nil && (items != nil || len(s.Items.Properties)+len(s.Items.AnyOf) == 0) {
		for _, v := range s.Items.variants(path, append(items, nil)[0]) {
			all = append(all, siteVariant{v.path, []any{v.value}})
		}
	}

	for _, scalar := range s.doubtfulScalars() {
		all = append(all, siteVariant{path, scalar})
	}

	return all
}

// fieldsOf returns the schemas of all possible fields of an object, or of the existing entries of a map.
func (s siteSchema) fieldsOf(value map[string]any) map[string]siteSchema {
	var entry siteSchema
	if json.Unmarshal(s.AdditionalProperties, &entry) != nil {
		return s.Properties
	}

	fields := map[string]siteSchema{}
	for key := range value {
		fields[key] = entry
	}

	return fields
}

func (s siteSchema) doubtfulScalars() []any {
	switch types, _ := s.Type.([]any); {
	case slices.Contains(types, "string"):
		return []any{"Dev", "10m", "0 3 * * *", "${\n"}
	case slices.Contains(types, "integer"):
		return []any{-1, 32, 1 << 30}
	case slices.Contains(types, "boolean"):
		return []any{true}
	case s.Type == nil && s.AnyOf == nil:
		return []any{5, map[string]any{"type": "none"}}
	}

	return nil
}

// The keys come from the schema, so a new key is covered without a change here.
func TestValidateAndTheServerAcceptTheSameValues(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	server := sh.emptyOrganization()
	var schema siteSchema
	if err := json.Unmarshal([]byte(sh.ok("validate --schema site")), &schema); err != nil {
		t.Fatal(err)
	}

	delete(schema.Properties, "organization") // it only selects where the request goes
	for part, text := range validSites() {
		var doc map[string]any
		if err := yaml.Unmarshal([]byte("{site: s, organization: acme, "+text+"}"), &doc); err != nil {
			t.Fatal(err)
		}

		if !sh.validatesLikeServer(server, part, string(model.ToJSON(doc))) {
			t.Errorf("this site is not valid: %s", text)
		}

		for _, v := range schema.variants("", doc) {
			if strings.HasPrefix(v.path, part) {
				sh.validatesLikeServer(server, v.path, string(model.ToJSON(v.value)))
			}
		}
	}
}

func TestValidateFindsConflictsBetweenObjects(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	server := sh.emptyOrganization()
	for _, text := range []string{
		`environments: {A: {promoteFrom: B}, B: {promoteFrom: A}}`,
		`roles: {a: {hosts: x=y, after: [b], settings: {k: 1}}, b: {hosts: x=z, after: [a], settings: {k: 1}}}`,
		`roles: {a: {hosts: x=y, after: [b], settings: {k: 1}}, b: {hosts: x=z}}`,
		`roles: {a: {hosts: x=y, settings: {"none:k": 1}}}`,
		`environments: {A: {}}, hosts: {A/h: {labels: {"a b": c}}}`,
		`workflows: {w: {stages: [{workflow: w, hosts: '*'}]}}`,
		`settings: {a: !ref a}`,
		`settings: {a: !ref b, b: !ref a}`,
		`settings: {a: !setting {value: 1, schema: {type: array}}}`,
		`settings: {a: !setting {value: 1, schema: {final: true}}}, environments: {A: {settings: {a: 2}}}`,
		`settings: {a: !hosts "nokey:x"}`,
		`settings: {a: !hosts "state:failed"}`,
		`settings: {a: !hosts "role:none"}`,
		`settings: {a: 1}, platforms: {p: {driver: free, settings: {b: !ref a}}}`,
		`platforms: {p: {driver: free, parameters: [{key: k, schema: {type: array}}], settings: {k: 1}}}`,
	} {
		if sh.validatesLikeServer(server, "conflict", "{site: s, organization: acme, "+text+"}") {
			t.Errorf("the server accepts %s", text)
		}
	}
}

// emptyOrganization creates the organization acme, and returns a client that makes only dry runs.
func (sh *shell) emptyOrganization() *client.Client {
	sh.t.Helper()
	sh.ok("org create acme")
	cfg := client.Config{URL: sh.env["MUSTER_SERVER"], User: "admin", Password: "correct horse", Strict: true}
	cl, err := client.New(cfg)
	if err != nil {
		sh.t.Fatal(err)
	}

	return cl.DryRun()
}

// validatesLikeServer checks that validate and the server agree about a site, and reports whether it is valid. Running
// the two commands would take too long for hundreds of sites.
func (sh *shell) validatesLikeServer(server *client.Client, what, text string) bool {
	sh.t.Helper()
	sh.file(sitedir.SiteFile, text)
	report, err := check.Check(sh.t.Context(), sh.dir)
	if err != nil {
		sh.t.Fatal(err)
	}

	if report.Tree == nil || len(report.Tree.Mistakes) > 0 {
		return false // an apply reads the site in the same way, and sends nothing
	}

	contents := site.Contents{}
	request := model.SiteRequest{Site: report.Tree.Site, Objects: report.Tree.Encode(contents)}
	request.Contents = slices.Collect(maps.Values(contents))
	_, err = server.ApplySite(sh.t.Context(), "acme", request)
	_, isAccepted := errors.AsType[*client.PlanError](err)

	// The organization may have objects that the site doesn't declare, so naming one only causes a warning.
	namesUnknown := strings.Contains(strings.Join(report.Warnings, " "), "the site does not declare")
	if isValid := len(report.Mistakes) == 0 && !namesUnknown; isValid != isAccepted {
		sh.t.Errorf("%s in %s\nvalidate: %q %q\nserver: %v", what, text, report.Mistakes, report.Warnings, err)
	}

	return isAccepted
}
