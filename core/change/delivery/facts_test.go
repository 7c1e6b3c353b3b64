package delivery_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/host/enrollment"
	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// TestFactsOfAgentsTakeLittleSpace sends as many and as long facts as the limits for each allow.
func TestFactsOfAgentsTakeLittleSpace(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.Token("any", 0, time.Time{})
	e := coretest.Enrollment("any", "a1", "h1")
	e.Facts = map[string]string{}
	for i := range 5000 {
		e.Facts[fmt.Sprintf("z%04d", i)] = strings.Repeat("x", 1000)
	}

	before := state.StoredBytes(w.DB.Local(), w.Org)
	w.Do(func(tx *state.Tx) error {
		_, err := enrollment.Enroll(tx, e)
		return err
	})

	if grown := state.StoredBytes(w.DB.Local(), w.Org) - before; grown > 64<<10 {
		t.Errorf("an enrollment stores %d bytes", grown)
	}
}

// Templates can use the facts of a machine already in the first plan.
func TestFactsBecomeProperties(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	id := w.App(`{"name": "a", "parameters": [{"name": "addr", "key": "addr", "schema": {"type": "string"}}],
		"files": [{"name": "f", "path": "/f", "template": {"name": "f", "delimiter": {"start": "${", "end": "}"}}}]}`)
	w.Content(id, "f", "at ${addr}\n")
	w.Set(w.Owner(model.LevelEnvironment, w.Env), model.Setting{Key: "addr", Property: "ip.eth0"})
	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.CreateHost(tx, w.Org, w.Env, model.Host{Name: "h1", Applications: []string{"a"}})
		return err
	})

	w.Token("any", 0, time.Time{})
	e := coretest.Enrollment("any", "a1", "h1")
	e.Facts = map[string]string{
		"ip.eth0":  "192.0.2.7",
		"hostname": "box",
		"os":       "debian",
		"empty":    "",
		"":         "x",
		"b c":      "x",
		"9":        "x",
		"big":      strings.Repeat("x", 2000),
	}

	for i := range 300 {
		e.Facts[fmt.Sprintf("z%03d", i)] = "x"
	}

	var host string
	w.Do(func(tx *state.Tx) error {
		a, err := enrollment.Enroll(tx, e)
		if err == nil {
			host = a.HostID
		}

		return err
	})

	i, err := document.Machine(w.DB.Local(), w.Org, host)
	if err != nil {
		t.Fatal(err)
	}

	got := map[string]string{}
	for _, p := range i.Properties {
		got[p.Key] = p.Value
	}

	if got["ip.eth0"] != "192.0.2.7" || got["hostname"] != "box" || got["os"] != "debian" || i.Hostname != "box" {
		t.Errorf("the properties are %v, the host name is %s", got, i.Hostname)
	}

	for _, key := range []string{"empty", "", "b c", "9", "big"} {
		if _, ok := got[key]; ok {
			t.Errorf("the fact %q became a property", key)
		}
	}

	if len(got) > 260 {
		t.Errorf("%d facts became properties", len(got))
	}

	changes := w.Open(host)
	if len(changes) != 1 {
		t.Fatalf("%d changes, expected the installation alone", len(changes))
	}

	for _, task := range changes[0].Tasks {
		if task.Fail != "" {
			t.Errorf("%s: %s", task.Description, task.Fail)
		}
	}
}

// A machine is not trusted with the files of other hosts, which contain its properties through links.
func TestFactsAddNothingToFilesOfOtherHosts(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	id := w.App(
		`{"name": "a", "files": [{"name": "f", "path": "/f", "template": {"name": "f", "delimiter": {"start": "${", "end": "}"}}}]}`)
	w.Content(id, "f", "peer=${peer}")
	reader := w.Host("reader", "a")
	w.Token("any", 0, time.Time{})
	for i, c := range []struct{ key, value, want string }{
		{"os", "Debian 12 (é)", "peer=Debian 12 (é)"},
		{"ip.eth0", "2001:db8::1", "peer=2001:db8::1"},
		{"os", "debian\nroot=yes", "peer=none"},
		{"kernel", "6.1\rroot=yes", "peer=none"},
		{"os", "debian\u0085root=yes", "peer=none"},
		{"os", "debian\u2028root=yes", "peer=none"},
		{"os", "debian\u202eroot=yes", "peer=none"},
		{"os", "\x1b[2Jdebian", "peer=none"},
		{"os", "debian\xff", "peer=none"},
		{"ip.eth0", "192.0.2.7 root=yes", "peer=none"},
		{"ip.eth0", "fe80::1%a root=yes", "peer=none"},
		{"publicIp", "any", "peer=none"},
		{"hostname", "box root=yes", "peer=host12"},
	} {
		name := fmt.Sprintf("host%d", i)
		w.Do(func(tx *state.Tx) error {
			_, err := orchestrate.CreateHost(tx, w.Org, w.Env, model.Host{
				Name:     name,
				Settings: []model.Setting{{Key: "about", Property: c.key}},
			})

			return err
		})

		e := coretest.Enrollment("any", name, name)
		e.Facts = map[string]string{c.key: c.value}
		w.Do(func(tx *state.Tx) error {
			_, err := enrollment.Enroll(tx, e)
			return err
		})

		w.Set(w.Owner(model.LevelHost, reader), model.Setting{
			Key:   "peer",
			Value: coretest.Value(`"none"`),
			Link:  "organizations/Demo/environments/Default/hosts/" + name + "/settings/about",
		})

		if got := w.Rendered(reader, "a", "f"); got != c.want {
			t.Errorf("%s=%q: the other host's file is %q, want %q", c.key, c.value, got, c.want)
		}
	}

	err := w.Try(func(tx *state.Tx) error { // users choose host names that a machine may not
		return machines.Reattach(tx, w.Org, reader, []model.Property{{Key: "hostname", Value: "my host"}}, nil)
	})
	if model.CodeOf(err) != model.Conflict {
		t.Errorf("a machine of a host with a space in its name: %v", err)
	}

	w.Refused(model.Invalid, "one line", func(tx *state.Tx) error {
		return machines.Reattach(tx, w.Org, reader, []model.Property{{Key: "os", Value: "a\nb"}}, nil)
	})
}
