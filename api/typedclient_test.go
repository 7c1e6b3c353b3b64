package api_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
)

// existing returns the value of a path parameter that names an existing object.
func (w *hostileSite) existing(r spec.Route, key string) string {
	value, _ := w.acme.value(r, key)
	switch collection, _, _ := strings.Cut(r.Name, "."); collection {
	case "quotas":
		return "acme"
	case "collections":
		return "files"
	}

	return value
}

// existingPath returns the path of a route with the names of existing objects.
func (w *hostileSite) existingPath(r spec.Route) string {
	return w.path(r, func(key, _ string) string { return w.existing(r, key) })
}

// jsonFields returns the fields of a struct by their names in JSON.
func jsonFields(t reflect.Type) map[string]reflect.StructField {
	all := map[string]reflect.StructField{}
	for _, f := range reflect.VisibleFields(t) {
		if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); name != "" && name != "-" {
			all[name] = f
		}
	}

	return all
}

// A handler that decodes the declared type refuses an object in place of each of its strings, numbers and lists.
// Responses are compared with their declared types in all tests: see checked.
func TestHandlersDecodeTheDeclaredBodies(t *testing.T) {
	longSequence(t)
	w := newHostileSite(t)
	tried := 0
	turnedOff := []string{"account.register", "account.identities.link"}
	for _, r := range spec.Routes() {
		// This server has no cluster.
		if takes(r) != "object" || r.Section == "Cluster" || slices.Contains(turnedOff, r.Name) {
			continue
		}

		path := w.existingPath(r)
		valid := w.document(r, path)
		for name, f := range jsonFields(r.Body.Type) {
			if kind := f.Type.Kind(); (kind != reflect.String && kind != reflect.Int && kind != reflect.Slice) ||
				f.Type == reflect.TypeFor[json.RawMessage]() {
				continue
			}

			// Only read on creation.
			if isReadOnly(t, r.Body.Type, name) || (r.Method == spec.PUT && (name == "settings" || name == "applications")) {
				continue
			}

			doc := maps.Clone(valid)
			doc[name] = map[string]any{}
			a := w.send(r.Method, path, string(model.ToJSON(doc)))
			tried++
			if a.Code != http.StatusBadRequest || !strings.Contains(problem(a), name) {
				t.Errorf("%s does not read %s of %v: %d %.200s", r.Name, name, r.Body, a.Code, a.Body)
			}
		}
	}

	if tried < 300 {
		t.Errorf("only %d fields were tried", tried)
	}
}

func TestUpdatesIgnoreReadOnlyFields(t *testing.T) {
	t.Parallel()
	w := newHostileSite(t)
	tried := 0
	for _, r := range spec.Routes() {
		if r.Body.Type == nil || !strings.HasSuffix(r.Name, ".update") {
			continue
		}

		path := w.existingPath(r)
		for name, f := range jsonFields(r.Body.Type) {
			forged := map[reflect.Kind]any{reflect.String: "forged", reflect.Int: 987654, reflect.Bool: true}[f.Type.Kind()]
			if f.Type == reflect.TypeFor[[]string]() {
				forged = []string{"forged"}
			}

			if forged == nil || !isReadOnly(t, r.Body.Type, name) {
				continue
			}

			doc := map[string]any{}
			if a := w.send("GET", path, ""); json.Unmarshal(a.Body.Bytes(), &doc) != nil || a.Code != http.StatusOK {
				t.Fatalf("GET %s: %d %s", path, a.Code, a.Body)
			}

			if f.Type != reflect.TypeFor[string]() && f.Type.Kind() == reflect.String {
				forged = "" // the schema allows no unknown value
				if doc[name] == nil {
					continue
				}
			}

			if doc[name] == true {
				forged = false
			}

			doc[name] = forged
			a := w.send(r.Method, path, string(model.ToJSON(doc)))
			var got map[string]json.RawMessage
			tried++
			if json.Unmarshal(a.Body.Bytes(), &got) != nil || a.Code != http.StatusOK ||
				bytes.Equal(got[name], model.ToJSON(forged)) {
				t.Errorf("%s with another %s: %d %.300s", r.Name, name, a.Code, a.Body)
			}
		}
	}

	if tried < 50 {
		t.Errorf("only %d fields were tried", tried)
	}
}

// isReadOnly reports whether the OpenAPI document says that a field of a body is read-only.
func isReadOnly(t *testing.T, body reflect.Type, name string) bool {
	t.Helper()
	c, err := readContract()
	if err != nil {
		t.Fatal(err)
	}

	return c.components[body.Name()+"Input"].Properties[name].ReadOnly
}

// Each typed method reaches its own route with the arguments in their places. Reads of objects that exist succeed.
// Writes are dry runs with empty bodies, so the server may refuse them.
func TestEveryTypedMethodReachesItsRoute(t *testing.T) {
	longSequence(t)
	w := newHostileSite(t)
	succeeded := 0
	var sent *http.Request
	cfg := client.Config{
		URL:      w.url,
		User:     "admin",
		Password: adminPassword,
		HTTP:     &http.Client{Transport: lastRequest{&sent}},
	}

	for _, r := range spec.Routes() {
		if r.Func == "" {
			continue
		}

		cfg.DryRun = r.Method != spec.GET
		method := reflect.ValueOf(must(client.New(cfg))(t)).MethodByName(r.Func)
		results := method.Call(w.arguments(t, r, method.Type()))
		if want := "/api" + w.existingPath(r); sent.Method != r.Method || sent.URL.EscapedPath() != want {
			t.Errorf("%s sent %s %s, want %s %s", r.Func, sent.Method, sent.URL.EscapedPath(), r.Method, want)
		}

		switch err, _ := results[len(results)-1].Interface().(error); {
		case err == nil, errors.As(err, new(*client.PlanError)):
			succeeded++
		case !errors.As(err, new(*model.Error)), model.CodeOf(err) == model.Internal:
			t.Errorf("%s: %v", r.Func, err)
		case r.Method == spec.GET && !slices.Contains(readsWithoutObject(), r.Func):
			t.Errorf("%s: %v", r.Func, err)
		}
	}

	if succeeded < 250 {
		t.Errorf("only %d methods succeeded", succeeded)
	}
}

// readsWithoutObject returns the reads for which hostileSite has no object or no cluster.
func readsWithoutObject() []string {
	return []string{
		"GetDHCPConfig", "ReadMachineFile", "DownloadApplicationPicture", "DownloadDistributionPicture",
		"GetClusterStatus", "ListJoinTokens", "SaveSnapshot",
		"ListLogLevels", "SaveDebugBundle",
	}
}

// arguments returns the arguments of a route's typed method: names of existing objects, and empty values for the rest.
func (w *hostileSite) arguments(t *testing.T, r spec.Route, method reflect.Type) []reflect.Value {
	args := []reflect.Value{reflect.ValueOf(t.Context())}
	for _, p := range r.PathParams() {
		name := w.existing(r, p.Name)
		value := reflect.ValueOf(name)
		if n, err := strconv.Atoi(name); err == nil && p.Type.Kind() == reflect.Int {
			value = reflect.ValueOf(n)
		}

		args = append(args, value)
	}

	for i := len(args); i < method.NumIn()-1; i++ { // the options are last
		switch in := method.In(i); in {
		case reflect.TypeFor[io.Writer]():
			args = append(args, reflect.ValueOf(io.Discard))
		case reflect.TypeFor[string]():
			args = append(args, reflect.ValueOf("other"))
		default:
			args = append(args, reflect.Zero(in))
		}
	}

	return args
}

// lastRequest is a transport that keeps the last request.
type lastRequest struct{ sent **http.Request }

func (l lastRequest) RoundTrip(r *http.Request) (*http.Response, error) {
	*l.sent = r
	return http.DefaultTransport.RoundTrip(r)
}

// must returns a function that returns a result, and ends the test after an error.
func must[T any](result T, err error) func(t *testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}

		return result
	}
}

func TestTypedMethodsWriteAndRead(t *testing.T) {
	t.Parallel()
	c := newSite(t).admin
	ctx := t.Context()
	must(c.CreateOrganization(ctx, model.Organization{Name: "acme"}))(t)
	must(c.CreateEnvironment(ctx, "acme", model.Environment{Name: "Live"}))(t)
	must(c.CreateApplication(ctx, "acme", model.Application{
		Name:  "web",
		Files: []model.File{{Name: "conf", Path: "/etc/web.conf"}},
	}))(t)

	if err := c.UploadApplicationFile(ctx, "acme", "web", "conf", []byte("listen ${port};\n")); err != nil {
		t.Fatal(err)
	}

	for _, name := range []string{"db1", "web1", "web2"} {
		must(c.CreateHost(ctx, "acme", "Live", model.Host{Name: name, Applications: []string{"web"}}))(t)
	}

	must(c.CreateHostSetting(ctx, "acme", "Live", "web1", model.Setting{Key: "port", Value: model.ToJSON("80")}))(t)
	if got := must(c.RenderApplicationFile(ctx, "acme", "Live", "web1", "web", "conf"))(t); string(got) != "listen 80;\n" {
		t.Errorf("the file is %q", got)
	}

	if hosts := must(c.ListHosts(ctx, "acme", "Live", client.WithQ("web1")))(t); len(hosts) != 1 ||
		hosts[0].State != model.HostDefined {
		t.Errorf("the selector found %+v", hosts)
	}

	if hosts := must(c.ListHosts(ctx, "acme", "Live", client.WithLimit(2)))(t); len(hosts) != 2 {
		t.Errorf("%d hosts with a limit of 2", len(hosts))
	}

	if err := c.DeleteHost(ctx, "acme", "Live", "web2", client.WithQ("db1")); model.CodeOf(err) != model.Invalid {
		t.Errorf("a deletion with an option that it does not have: %v", err)
	}

	if clone := must(c.CloneEnvironment(ctx, "acme", "Live", "Test"))(t); fmt.Sprint(clone.Organization,
		clone.Name, clone.Hosts) != "acmeTest[db1 web1 web2]" {
		t.Errorf("the clone is %+v", clone)
	}
}
