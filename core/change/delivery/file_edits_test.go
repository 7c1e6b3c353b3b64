package delivery_test

import (
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func TestEditedFileIsAppliedOnHosts(t *testing.T) {
	t.Parallel()
	const conf = "apply files /etc/conf, apply services nginx restart[0]"
	for name, c := range map[string]struct {
		edit func(tx *state.Tx, w *coretest.World, app string) error
		want string
	}{
		"content": {func(tx *state.Tx, w *coretest.World, app string) error {
			return orchestrate.PutFileContent(tx, w.Org, app, "conf", []byte("${_host.name} and ${port}\n"))
		}, conf},
		"the same content": {func(tx *state.Tx, w *coretest.World, app string) error {
			return orchestrate.PutFileContent(tx, w.Org, app, "conf", []byte("${_host.name} listens on ${port}\n"))
		}, ""},
		"content that renders the same": {func(tx *state.Tx, w *coretest.World, app string) error {
			return orchestrate.PutFileContent(tx, w.Org, app, "conf", []byte("h000 listens on ${port}\n"))
		}, ""},
		"mode": {func(tx *state.Tx, w *coretest.World, app string) error {
			_, err := orchestrate.UpdateFile(tx, w.Org, app, "conf", []byte(`{"mode":"600"}`))
			return err
		}, conf},
		"another name, the same path": {func(tx *state.Tx, w *coretest.World, app string) error {
			_, err := orchestrate.UpdateFile(tx, w.Org, app, "conf", []byte(`{"name":"other"}`))
			return err
		}, ""},
		"a new file has no content yet": {func(tx *state.Tx, w *coretest.World, app string) error {
			_, err := orchestrate.CreateFile(tx, w.Org, app, model.File{Name: "new", Path: "/new"})
			return err
		}, ""},
		"a new file with its content": {func(tx *state.Tx, w *coretest.World, app string) error {
			if _, err := orchestrate.CreateFile(tx, w.Org, app, model.File{Name: "new", Path: "/new"}); err != nil {
				return err
			}

			return orchestrate.PutFileContent(tx, w.Org, app, "new", []byte("x"))
		}, "apply files /new, apply services nginx restart[0]"},
		"a new file with empty content": {func(tx *state.Tx, w *coretest.World, app string) error {
			if _, err := orchestrate.CreateFile(tx, w.Org, app, model.File{Name: "new", Path: "/new"}); err != nil {
				return err
			}

			return orchestrate.PutFileContent(tx, w.Org, app, "new", nil)
		}, "apply files /new, apply services nginx restart[0]"},
		"empty content again": {func(tx *state.Tx, w *coretest.World, app string) error {
			if _, err := orchestrate.CreateFile(tx, w.Org, app, model.File{Name: "new", Path: "/new"}); err != nil {
				return err
			}

			for range 2 {
				if err := orchestrate.PutFileContent(tx, w.Org, app, "new", []byte{}); err != nil {
					return err
				}
			}

			return nil
		}, "apply files /new, apply services nginx restart[0]"},
	} {
		t.Run(name, func(t *testing.T) {
			w, app, hosts := newFleet(t, 1)
			w.Do(func(tx *state.Tx) error { return c.edit(tx, w, app) })
			if got := w.Steps(hosts[0]); got != c.want {
				t.Errorf("got\n%s\nwant\n%s", got, c.want)
			}
		})
	}

	t.Run("empty content on many hosts", func(t *testing.T) {
		w, app, hosts := newFleet(t, manyHosts)
		w.Do(func(tx *state.Tx) error {
			_, err := orchestrate.CreateFile(tx, w.Org, app, model.File{Name: "new", Path: "/new"})
			return err
		})

		w.Do(func(tx *state.Tx) error { return orchestrate.PutFileContent(tx, w.Org, app, "new", nil) })
		w.PlanAll()
		for _, h := range hosts {
			got := w.Steps(h)
			want := "apply files /new, apply services nginx restart[0]"
			if got != want {
				t.Errorf("got %s, want %s", got, want)
			}
		}
	})

	t.Run("deleted", func(t *testing.T) {
		w := coretest.New(t)
		app := w.App(`{"name":"web","files":[{"name":"a","path":"/a"},{"name":"b","path":"/b"}]}`)
		w.Content(app, "a", "x")
		h := w.Host("h1", "web")
		w.Do(func(tx *state.Tx) error { return orchestrate.DeleteFile(tx, w.Org, app, "a") })
		if c := w.Change(h); len(c.Tasks) != 1 || c.Tasks[0].Resource != "/a" || c.Tasks[0].Verb != "release" {
			t.Errorf("tasks %+v", c.Tasks)
		}
	})

	t.Run("of a distribution", func(t *testing.T) {
		w := coretest.New(t)
		var dist string
		w.Do(func(tx *state.Tx) error {
			d, err := orchestrate.CreateDistribution(tx, w.Org,
				model.Distribution{Name: "d", Files: []model.File{{Name: "ks", Path: "/ks"}}}, "")
			if err == nil {
				dist = d.ID
			}

			return err
		})

		h := w.Host("h1")
		w.Do(func(tx *state.Tx) error { return orchestrate.PutFileContent(tx, w.Org, dist, "ks", []byte("x")) })
		if got := w.Steps(h); got != "" {
			t.Errorf("it comes to %s", got)
		}
	})
}

// Each host gets the file of the last edit.
func TestEditedFileOnManyHostsIsDeferred(t *testing.T) {
	t.Parallel()
	w, app, hosts := newFleet(t, manyHosts)
	w.Content(app, "conf", "${_host.name} serves ${port}\n")
	if got := w.Steps(hosts[0]); got != "" {
		t.Errorf("a host was planned in the transaction of the write: %s", got)
	}

	w.PlanAll()
	for _, h := range hosts {
		c := w.Change(h)
		if got := w.Steps(h); got != "apply files /etc/conf, apply services nginx restart[0]" {
			t.Fatalf("host %s: %s", h, got)
		}

		if text, ok := state.Content(w.DB.Local(), w.Org, c.Tasks[0].Content); !ok ||
			!strings.HasSuffix(string(text), " serves 80\n") {
			t.Fatalf("host %s gets %q", h, text)
		}
	}
}
