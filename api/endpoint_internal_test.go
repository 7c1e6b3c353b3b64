package api

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api/spec"
)

// A new endpoint must say whether its responses can hold secrets, and how it gets into the audit log if it is not a
// transaction.
func TestEndpointsDeclareSecretsAndAudit(t *testing.T) {
	t.Parallel()
	all := endpoints()
	for _, r := range spec.Routes() {
		if reason := all[r.Name].incompleteReason(r); reason != "" && r.Built() {
			t.Errorf("endpoint %s %s", r.Name, reason)
		}
	}
}

func TestEndpointsReadTheDeclaredKindOfBody(t *testing.T) {
	all := endpoints()
	for _, r := range spec.Routes() {
		if !r.Built() {
			continue
		}

		kind := all[r.Name].body
		declared := r.Body.Type
		isJSON := kind != noBody && kind != textBody && kind != streamBody && !kind.isUpload()
		if kind.isUpload() != (r.Body.Media == spec.MediaForm) || isJSON != (declared != nil) ||
			(isJSON && (kind == listBody) != (declared.Kind() == reflect.Slice)) {
			t.Errorf("%s declares the body %v, and reads one of kind %d", r.Name, r.Body, kind)
		}
	}
}

func TestReadsThatWriteAreDeclared(t *testing.T) {
	all := endpoints()
	for _, r := range spec.Routes() {
		if e := all[r.Name]; r.Built() && r.Method == spec.GET && e.changes(r.Method) != r.Writes {
			t.Errorf("%s declares Writes: %t, unlike its endpoint", r.Name, r.Writes)
		}
	}
}

func TestQueryParametersOfHandlersAreDeclared(t *testing.T) {
	declared := map[string]bool{}
	for _, r := range spec.Routes() {
		for _, p := range r.Params() {
			declared[p.Name] = true
		}
	}

	files, _ := filepath.Glob("*.go")
	reads := regexp.MustCompile(`(?:\.flag|query\.Get|query\.Has)\("([^"]+)"`)
	for _, name := range files {
		source, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}

		for _, m := range reads.FindAllSubmatch(source, -1) {
			if !declared[string(m[1])] && !strings.HasSuffix(name, "_test.go") {
				t.Errorf("%s reads the parameter %s, which no route declares", name, m[1])
			}
		}
	}
}

// UndeclaredSecret returns a secret in the response of an endpoint that declares none; "" if there is none.
func UndeclaredSecret(route string, doc []byte) string {
	// The differences of a site show a secret parameter with a mask.
	rest := afterSecret(bytes.ReplaceAll(doc, []byte(`"secret":true},"value":"********"`), nil))
	if rest == nil || endpoints()[route].secrets != noSecrets {
		return ""
	}

	return string(rest[:min(len(rest), 60)])
}

// afterSecret returns the rest of a document, beginning with the first secret field that is not empty or false; nil
// without one.
func afterSecret(doc []byte) []byte {
	for {
		i := bytes.IndexByte(doc, '"')
		if i < 0 {
			return nil
		}

		doc = doc[i+1:]
		for _, name := range []string{"secret", "password", "token", "secretKey", "jwtToken"} {
			if len(doc) < len(name)+2 || doc[len(name)] != '"' || doc[len(name)+1] != ':' ||
				!bytes.EqualFold(doc[:len(name)], []byte(name)) {
				continue
			}

			value := doc[len(name)+2:]
			if !bytes.HasPrefix(value, []byte("false")) && !bytes.HasPrefix(value, []byte("null")) &&
				!bytes.HasPrefix(value, []byte(`""`)) {
				return doc
			}
		}
	}
}

func TestAfterSecretFindsSecretFields(t *testing.T) {
	t.Parallel()
	for doc, want := range map[string]bool{
		`{"schema":{"secret":true}}`: true, `{"schema":{"Secret":true}}`: true,
		`{"schema":{"secret":false}}`: false, `{"password":"x"}`: true,
		`{"password":""}`: false, `{"token":null}`: false, `{"access":{"secretKey":"S"}}`: true,
		`{"a":"token"}`: false, `{"secrets":1}`: false,
		`["a","secret":`: true, `"secret"`: false, ``: false, `{"jwtToken":"e"}`: true,
	} {
		if got := afterSecret([]byte(doc)) != nil; got != want {
			t.Errorf("%s: %t", doc, got)
		}
	}
}

// TakesKey reports whether the endpoint of a route takes an idempotency key.
func TakesKey(route string) bool {
	e := endpoints()[route]
	return e.isWrite() || !e.changes(spec.POST)
}

// The services are nil, so a method that does not ask for a slot panics.
func TestPlatformsCannotBeAskedWithoutARequest(t *testing.T) {
	t.Parallel()
	cfg := admitted(Config{
		Machines:  struct{ Machines }{},
		Platforms: struct{ Platforms }{},
		Consoles:  struct{ Consoles }{},
	})

	for _, service := range []any{cfg.Machines, cfg.Platforms, cfg.Consoles} {
		for method, call := range reflect.ValueOf(service).Methods() {
			var args []reflect.Value
			for kind := range call.Type().Ins() {
				args = append(args, reflect.Zero(kind))
			}

			// The leader has the output.
			if len(args) == 0 || args[0].Type() != reflect.TypeFor[context.Context]() || method.Name == "Output" {
				continue
			}

			args[0] = reflect.ValueOf(t.Context())
			results := call.Call(args)
			if err, _ := results[len(results)-1].Interface().(error); !errors.Is(err, errNotAdmitted) {
				t.Errorf("%T.%s: %v", service, method.Name, err)
			}
		}
	}
}
