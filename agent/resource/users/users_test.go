package users_test

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/users"
	"github.com/muster-hq/muster/agent/sys"
)

var (
	_ resource.Watcher = (*users.Type)(nil)
)

// machine has fixed accounts. It fails the test if a command is run.
type machine struct {
	users.System
	t testing.TB
}

func (machine) Confined() bool { return false }
func (machine) Users() ([]sys.User, error) {
	return []sys.User{{Name: "web", UID: 33, GID: 33, Home: "/var/www", Shell: "/bin/sh", Gecos: "Web"}}, nil
}
func (machine) Groups() ([]sys.Group, error) {
	return []sys.Group{
		{Name: "www", GID: 33, Members: []string{"web"}},
		{Name: "b", GID: 2, Members: []string{"web"}},
		{Name: "a", GID: 1, Members: []string{"x", "web"}},
	}, nil
}
func (m machine) LookupGroup(_ context.Context, name string) (sys.Group, bool, error) {
	all, _ := m.Groups()
	for _, g := range all {
		if g.Name == name {
			return g, true, nil
		}
	}

	return sys.Group{}, false, nil
}
func (machine) Shadow(string) (sys.Shadow, error) {
	return sys.Shadow{Hash: "$6$a$b", MaxDays: "90"}, nil
}
func (machine) Open(string) (*os.File, error) { return nil, os.ErrNotExist }
func (m machine) LockAccounts(context.Context) (func(), error) {
	return func() {}, nil
}
func (m machine) Run(context.Context, sys.Command) (sys.Result, error) {
	m.t.Error("something was run")
	return sys.Result{}, nil
}

func TestCheckComparesStatedAttributes(t *testing.T) {
	c := users.New(machine{t: t}, users.Options{})
	for want, keys := range map[string]string{
		`{}`:         "",
		`{"uid":33}`: "", `{"uid":-1}`: "", `{"uid":34}`: "uid",
		`{"loginGroup":"www"}`: "", `{"loginGroup":""}`: "", `{"loginGroup":"a"}`: "group",
		`{"groups":["b","a"]}`: "", `{"groups":["a","b","www"]}`: "",
		`{"groups":[]}`: "groups", `{"groups":["a"]}`: "groups", `{"groups":null}`: "",
		`{"password":"$6$a$c","keepPassword":true}`:                                           "",
		`{"accountLocked":false,"expires":"never","passwordMaxDays":90,"passwordMinDays":-1}`: "",
		`{"accountLocked":true}`: "accountLocked", `{"expires":"2031-12-31"}`: "expires",
		`{"passwordMaxDays":-1}`:                                 "passwordMaxDays",
		`{"home":"/var/www","shell":"/bin/sh","fullName":"Web"}`: "", `{"home":"/x"}`: "dir",
		`{"shell":"/x"}`: "shell", `{"fullName":"x"}`: "gecos",
		`{"password":"$6$a$b"}`: "", `{"password":"$6$a$c"}`: "passwordHash",
		`{"system":true,"createHome":true}`: "", `{"ensure":"absent"}`: "present",
	} {
		d, err := c.Check(t.Context(), "web", json.RawMessage(want))
		var got []string
		for key := range d.Expected {
			got = append(got, key)
		}

		if err != nil || strings.Join(got, ",") != keys {
			t.Errorf("Check(%s) = %v, %v, want %q", want, d, err, keys)
		}

		if text, _ := json.Marshal(d); strings.Contains(string(text), "$6$") {
			t.Errorf("Check(%s) shows a hash: %s", want, text)
		}
	}
}

func TestInvalidWantsChangeNothing(t *testing.T) {
	c := users.New(machine{t: t}, users.Options{})
	for want, text := range map[string]string{
		`{"loginGroup":"none"}`:              `group "none" does not exist on this machine; create it first`,
		`{"groups":["none"]}`:                `group "none" does not exist`,
		`{"groups":["--x"]}`:                 "name of a group",
		`{"groups":{}}`:                      "groups",
		`{"expires":"tomorrow"}`:             "write a date",
		`{"passwordMaxDays":-2}`:             "out of range",
		`{"uid":-2}`:                         "out of range",
		`{"uid":4294967295}`:                 "out of range",
		`{"home":"www"}`:                     "absolute",
		`{"shell":"/bin/../x"}`:              "not clean",
		`{"fullName":"a:b"}`:                 "colon",
		`{"fullName":"a\nb"}`:                "line break",
		`{"password":"hunter2"}`:             "plain password is not accepted",
		`{"password":"$6$a$b\nroot:$6$x$y"}`: "line break",
	} {
		_, err := c.Apply(t.Context(), "web", json.RawMessage(want))
		if err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("Apply(%s) = %v, want %q", want, err, text)
		}

		if err != nil && strings.Contains(err.Error(), "hunter2") {
			t.Errorf("the error shows the password: %v", err)
		}
	}

	for _, id := range []string{"", "-x", "a:b", "a b", "x;rm", "ü", strings.Repeat("x", 33)} {
		if _, err := c.Apply(t.Context(), id, nil); err == nil || !strings.Contains(err.Error(), "name of a user") {
			t.Errorf("Apply(%q) = %v", id, err)
		}
	}
}

func TestUnavailableUnderRoot(t *testing.T) {
	m, err := sys.New(sys.Options{Root: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}

	defer m.Close()

	c := users.New(m, users.Options{})
	_, err1 := c.Apply(t.Context(), "x", nil)
	_, err2 := c.Read(t.Context(), "x")
	for _, err := range []error{err1, err2, c.Watch(t.Context(), []string{"x"}, func(string) {})} {
		if !errors.Is(err, resource.ErrUnavailable) {
			t.Errorf("error = %v, want ErrUnavailable", err)
		}
	}
}

func FuzzCheck(f *testing.F) {
	f.Add("web", []byte(`{"groups":["a","b"],"uid":1,"password":"*"}`))
	f.Add("-x", []byte(`{"home":"/../x"}`))
	f.Fuzz(func(t *testing.T, id string, want []byte) {
		c := users.New(machine{t: t}, users.Options{})
		d, err := c.Check(t.Context(), id, want)
		if err == nil && (id == "" || strings.HasPrefix(id, "-") || strings.ContainsAny(id, ":\n /,")) {
			t.Errorf("the name %q was let through", id)
		}

		if len(d.Expected) != len(d.Observed) {
			t.Errorf("Diff = %v", d)
		}
	})
}
