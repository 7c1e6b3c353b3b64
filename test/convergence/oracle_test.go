package convergence

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/internal/textdiff"
)

// The oracle derives what a host must have from one commit alone, by the rules in the documentation.

// snapshot is the state of a host: the contents of its files by path.
type snapshot map[string]string

const anySecret = "SECRET"

// appsOn returns the applications of a host in order.
func (c config) appsOn(hostID string) (apps []string) {
	for _, role := range c.rolesOf(hostID, "name") {
		for _, app := range c.appsOf(role) {
			if !slices.Contains(apps, app) {
				apps = append(apps, app)
			}
		}
	}

	return apps
}

// expected returns the state that a site declares for a host.
func (c config) expected(hostID string) snapshot {
	valueOf := func(key string) string { return c.effectiveValue(hostID, key) }
	want := snapshot{}
	for _, app := range c.appsOn(hostID) {
		for _, file := range c.templatesOf(app) {
			want[file.path] = os.Expand(file.text, valueOf)
		}

		want["run/"+app+".data"] = "data\n"
		want["run/"+app+".built"] = valueOf("build") + "\n"
		for _, name := range want.below("etc/" + app + "/") {
			want["run/"+app+".loaded"] += want[name]
		}
	}

	return want
}

// rolesOf returns the roles that select a host, ordered by a field.
func (c config) rolesOf(hostID, by string) []string {
	return slices.DeleteFunc(c.list(kindRole, by), func(role string) bool {
		return c.get(hostID, c.get(role, "selects")) == ""
	})
}

func (c config) effectiveValue(hostID, key string) string {
	if key == "token" {
		return anySecret
	}

	value := "default"
	for _, level := range slices.Concat([]string{"", path.Dir(hostID)}, c.rolesOf(hostID, "priority"), []string{hostID}) {
		value = cmp.Or(c.get(level, key), value)
	}

	return value
}

// below returns the sorted paths that start with a prefix.
func (s snapshot) below(prefix string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(s)), func(name string) bool {
		return !strings.HasPrefix(name, prefix)
	})
}

// differences describes how s differs from want, or returns "".
func (s snapshot) differences(want snapshot) string {
	all := maps.Clone(s)
	maps.Copy(all, want)

	var text strings.Builder
	for _, name := range all.below("") {
		if s[name] != want[name] {
			diff, _ := textdiff.Unified("want", "got", want[name], s[name]) // the files are small
			fmt.Fprintf(&text, "\n%s differs:\n%s", name, diff)
		}
	}

	return text.String()
}

// observe returns the state that a host has.
func (o *organization) observe(m *machine) snapshot {
	got := snapshot{}
	secret := regexp.MustCompile(`token=\S{32}`)
	for name := range o.modificationTimes(m) {
		content, err := os.ReadFile(m.path(name))
		o.must(err)
		got[name] = secret.ReplaceAllString(string(content), "token="+anySecret)
	}

	// These files stand for the memory of a service, which ends with its application.
	for _, name := range got.below("run/") {
		app := strings.TrimSuffix(path.Base(name), path.Ext(name))
		if got["etc/"+app+"/main.conf"] == "" {
			delete(got, name)
		}
	}

	return got
}

// expectOrder changes all applications on each host, and checks the order in which they run.
func (o *organization) expectOrder(c config) {
	for _, m := range o.machines {
		o.must(os.WriteFile(m.path("run/order"), nil, 0o600))
		o.must(o.api.Call(o.t.Context(), client.Op{
			Name:   "settings.create",
			Level:  "host",
			Params: map[string]string{"org": o.name, "env": m.env, "host": m.name},
			Body:   object{"key": "probe", "value": "-again"},
		}, nil))
	}

	o.settle()
	for _, m := range o.machines {
		order, err := os.ReadFile(m.path("run/order"))
		o.must(err)
		want := c.appsOn(m.id)
		if got := strings.Fields(string(order)); !slices.Equal(got, want) {
			o.t.Errorf("%s in %s runs its applications in the order %q, want %q", m.id, o.name, got, want)
		}
	}
}

// modificationTimes returns when each file of a machine was last written.
func (o *organization) modificationTimes(m *machine) snapshot {
	times := snapshot{}
	o.must(fs.WalkDir(os.DirFS(m.path("")), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}

		info, err := entry.Info()
		if err != nil {
			return err
		}

		times[name] = info.ModTime().String()
		return nil
	}))

	return times
}

// hostsThatRefused returns the IDs of the hosts on which a service has ever refused a value.
func (o *organization) hostsThatRefused(value string) (ids []string) {
	for _, m := range o.machines {
		log, err := os.ReadFile(m.path("run/refused"))
		if !errors.Is(err, fs.ErrNotExist) {
			o.must(err)
		}

		if strings.Contains(string(log), value) {
			ids = append(ids, m.id)
		}
	}

	return ids
}

// expectMatch fails the test unless all hosts of an environment have what a site declares.
func (o *organization) expectMatch(env string, c config) {
	for _, m := range o.machinesIn(env) {
		if text := o.observe(m).differences(c.expected(m.id)); text != "" {
			o.t.Fatalf("the status was 0, but %s doesn't match the commit:%s", m.id, text)
		}
	}
}

// forgetDrops empties the logs in which the hosts of an environment name each application that runs _uninstall.
func (o *organization) forgetDrops(env string) {
	for _, m := range o.machinesIn(env) {
		o.must(os.WriteFile(m.path("run/dropped"), nil, 0o600))
	}
}

// expectNoDrops fails the test if a host has run _uninstall for one of the applications that a site assigns to it. The
// final files don't show that if _install has followed.
func (o *organization) expectNoDrops(env string, c config) {
	for _, m := range o.machinesIn(env) {
		log, err := os.ReadFile(m.path("run/dropped"))
		o.must(err)
		for name := range strings.FieldsSeq(string(log)) {
			if slices.Contains(c.names(c.appsOn(m.id)), name) {
				o.t.Fatalf("%s has dropped the data of %s, which the commit assigns to it", m.id, name)
			}
		}
	}
}
