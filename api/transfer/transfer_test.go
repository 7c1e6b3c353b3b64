package transfer_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/api/archive"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/api/transfer"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/account"
	"github.com/muster-hq/muster/fsm/rules/jobs"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
)

// testStore is a store with an administrator.
type testStore struct {
	t     testing.TB
	db    *statetest.DB
	admin string
}

func newTestStore(t testing.TB) *testStore {
	t.Helper()
	c := &testStore{t: t, db: statetest.New(t, orchestrate.Tables()...)}
	c.update(func(tx *state.Tx) error {
		u, err := account.CreateUser(tx, model.User{Username: "admin", Admin: true}, "hash")
		if err == nil {
			c.admin = u.ID
		}

		return err
	})

	return c
}

func (c *testStore) update(fn func(tx *state.Tx) error) {
	c.t.Helper()
	if err := c.db.Update(c.t.Context(), fn); err != nil {
		c.t.Fatal(err)
	}
}

// seed creates an organization with environments and hosts.
func (c *testStore) seed(envs, hosts int) string {
	c.t.Helper()
	id := ""
	c.update(func(tx *state.Tx) error {
		o, err := orchestrate.CreateOrganization(tx,
			model.Organization{Name: "acme", Settings: []model.Setting{{Key: "k", Value: json.RawMessage("1")}}}, c.admin, true)
		if err != nil {
			return err
		}

		id = o.ID
		return nil
	})

	for e := range envs {
		c.update(func(tx *state.Tx) error {
			env, err := orchestrate.CreateEnvironment(tx, id, model.Environment{Name: fmt.Sprintf("env %d", e)})
			if err != nil {
				return err
			}

			for h := range hosts {
				if _, err := orchestrate.CreateHost(tx, id, env.ID, model.Host{Name: fmt.Sprintf("host %d", h)}); err != nil {
					return err
				}
			}

			return nil
		})
	}

	return id
}

func (c *testStore) export(id string) []byte {
	c.t.Helper()
	var b bytes.Buffer
	if err := transfer.Export(c.t.Context(), c.db.Local(), id, transfer.Seal{}, &b); err != nil {
		c.t.Fatal(err)
	}

	return b.Bytes()
}

func (c *testStore) imports(file io.Reader) (spec.ImportResult, error) {
	return transfer.Import(context.Background(), c.db, file, transfer.Options{
		Actor:   "admin",
		AdminID: c.admin,
		Quotas:  true,
	})
}

// rows counts the rows of each table with documents.
func (c *testStore) rows() map[string]int {
	c.t.Helper()
	out := map[string]int{}
	err := state.Rows(c.db.Local(), func(r state.RawRow) error {
		if !strings.HasPrefix(r.Table, "_") {
			out[r.Table]++
		}

		return nil
	})
	if err != nil {
		c.t.Fatal(err)
	}

	return out
}

// unpacked returns the files of an archive.
func unpacked(t testing.TB, file []byte) (files []archive.File) {
	t.Helper()
	r, err := archive.NewReader(bytes.NewReader(file))
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	for {
		f, err := r.Next()
		if errors.Is(err, io.EOF) {
			return files
		}

		if err != nil {
			t.Fatal(err)
		}

		files = append(files, *f)
	}
}

// packed returns an archive of files, given as names and contents.
func packed(t testing.TB, files ...string) []byte {
	t.Helper()
	var b bytes.Buffer
	w, err := archive.NewWriter(&b, archive.Manifest{Organization: "acme"}, time.Now())
	for i := 0; i < len(files) && err == nil; i += 2 {
		err = w.File(files[i], []byte(files[i+1]))
	}

	if err == nil {
		err = w.Close()
	}

	if err != nil {
		t.Fatal(err)
	}

	return b.Bytes()
}

// Documents for tests.
const (
	organ = `{"name": "acme"}`
	env   = `{"name": "e"}`
	app   = `{"name": "a", "files": [{"name": "f", "path": "/f"}]}`
)

// TestImportOfWrongDocumentsNamesTheFile checks that errors name the file, and that nothing of the import remains.
func TestImportOfWrongDocumentsNamesTheFile(t *testing.T) {
	c := newTestStore(t)
	from := newTestStore(t)
	file := from.export(from.seed(2, 3))
	const inEnv, inHost = "environments/e/definition.json", "environments/e/hosts/h/definition.json"
	for name, f := range map[string]struct {
		files []string
		want  string
	}{
		"nothing":           {nil, "has no organization"},
		"no organization":   {[]string{inEnv, env}, inEnv + ": definition.json of the organization must come before it"},
		"two organizations": {[]string{"definition.json", organ, "definition.json", organ}, "unexpected file"},
		"an unknown file": {
			[]string{"definition.json", organ, "later/x/definition.json", "{}"},
			"newer version of Muster",
		},
		"a host before its env": {[]string{"definition.json", organ, inHost, `{"name": "h"}`}, inHost + ": unexpected file"},
		"deep": {
			[]string{
				"definition.json",
				`{"name": "x", "settings": [{"key": "x", "value": ` + strings.Repeat("[", 170) + strings.Repeat("]", 170) + `}]}`,
			},
			"deeper",
		},
		"not JSON": {[]string{"definition.json", "{\n\"name\": oops"}, "line 2, column 9"},
		"a list":   {[]string{"definition.json", "[]"}, "begin with {"},
		"settings by key": {
			[]string{"definition.json", organ, inEnv, `{"name": "e", "settings": {"k": 1}}`},
			inEnv + ": settings must be a list",
		},
		"a key twice":       {[]string{"definition.json", `{"name": "x", "name": "y"}`}, `the key "name" twice`},
		"an empty document": {[]string{"definition.json", organ, inEnv, ""}, inEnv + ": the document is empty"},
		"a name with a path": {
			[]string{"definition.json", organ, inEnv, `{"name": "../e"}`},
			inEnv + `: environment: name "../e"`,
		},
		"a name with NUL": {[]string{"definition.json", organ, inEnv, `{"name": "e\u0000"}`}, "control character"},
		"the same twice": {
			[]string{"definition.json", organ, inEnv, env, "environments/two/definition.json", env},
			"environments/two/definition.json: the environment name",
		},
		"an unknown platform": {
			[]string{
				"definition.json", organ, inEnv, env, inHost, `{"name": "h"}`,
				"environments/e/hosts/h/platform.json", `{"platform": "p"}`,
			},
			`hosts/h/platform.json: platform "p" does not exist`,
		},
		"no file of that name": {
			[]string{"definition.json", organ, "applications/a/definition.json", app, "applications/a/files/g", "x"},
			"applications/a/files/g: application \"a\" has no file",
		},
		"a wrong quota": {[]string{"definition.json", organ, "quota.json", `{"hosts": -1}`}, "quota.json: "},
		"another type of quota": {
			[]string{"definition.json", organ, "quota.json", `{"hosts": "many"}`},
			"quota.json: hosts must be a whole number",
		},
		"an unknown group": {
			[]string{"definition.json", organ, "groups.json", `{"kings": ["admin"]}`},
			`groups.json: group "kings" not found`,
		},
		"a job without action": {
			[]string{"definition.json", organ, "jobs/j/definition.json", `{"name": "j"}`},
			"jobs/j/definition.json: action is missing",
		},
		"another one's job": {
			[]string{
				"definition.json",
				organ,
				"jobs/j/definition.json",
				`{"name": "j", "action": "X", "input": "organizations/other/environments/e/hosts/h"}`,
			},
			"a job acts within its own organization",
		},
	} {
		t.Run(name, func(t *testing.T) {
			before := c.rows()
			_, err := c.imports(bytes.NewReader(packed(t, f.files...)))
			if model.CodeOf(err) != model.Invalid || !strings.Contains(err.Error(), f.want) {
				t.Errorf("%v, want %q", err, f.want)
			}

			if after := c.rows(); !maps.Equal(before, after) {
				t.Errorf("rows before %v, after %v", before, after)
			}
		})
	}

	if r, err := c.imports(bytes.NewReader(file)); err != nil || r.Imported["host"] != 6 {
		t.Errorf("the right archive: %+v %v", r, err)
	}
}

// The archive's quota is only set if the user may set quotas. Jobs have the permissions of the importing user, do not
// run before the organization is complete, and do not catch up on missed runs.
func TestImportOfQuotaAndJobs(t *testing.T) {
	c := newTestStore(t)
	input := "organizations/acme/environments/e/hosts/h"
	file := packed(t, "definition.json", organ, "quota.json", `{"hosts": 7, "bytes": 12345678}`,
		"environments/e/definition.json", env, "environments/e/hosts/h/definition.json", `{"name": "h"}`,
		"jobs/past/definition.json",
		`{"name": "past", "enabled": true, "date": "2001-01-01T00:00:00Z", "action": "DELETE_HOST", "input": "`+input+`"}`,
		"jobs/off/definition.json",
		`{"name": "off", "enabled": "false", "cron": "* * * * *", "action": "DELETE_HOST", "input": "`+input+`"}`,
		"jobs/on/definition.json",
		`{"name": "on", "enabled": true, "cron": "* * * * *", "action": "DELETE_HOST", "input": "`+input+`"}`)
	for name, may := range map[string]bool{"copy": false, "acme": true} {
		res, err := transfer.Import(t.Context(), c.db, bytes.NewReader(file), transfer.Options{
			Name:    name,
			Actor:   "admin",
			AdminID: c.admin,
			Quotas:  may,
		})
		if err != nil {
			t.Fatal(err)
		}

		o, err := lookup.OrganizationByName(c.db.Local(), name)
		if err != nil {
			t.Fatal(err)
		}

		use := orchestrate.DescribeQuota(c.db.Local(), o)
		if left := strings.Join(res.LeftOut, ""); may != (use.Quota.Hosts == 7 && use.Quota.Bytes == 12345678 &&
			use.Quota.Applications == model.DefaultQuota().Applications) ||
			may == use.Default || may != (left == "") ||
			(!may && (res.LeftOutCount != 1 || !strings.Contains(left, "quota of the organization"))) {
			t.Errorf("who may set quotas: %v; quota %+v, left out %q", may, use, res.LeftOut)
		}

		for _, j := range jobs.List(c.db.Local(), o.ID) {
			if j.Actor != (model.JobActor{UserID: c.admin, Name: "admin"}) || j.Next.IsZero() != (j.Name != "on" ||
				name == "copy") || j.Document.Input != "organizations/"+name+strings.TrimPrefix(input, "organizations/acme") {
				t.Errorf("job %s: %+v", j.Name, j)
			}

			if on, _ := j.Document.On(); on != (j.Name != "off" && name == "acme") {
				t.Errorf("job %s of %s: enabled %s", j.Name, name, j.Document.Enabled)
			}
		}
	}
}

// A copy of an organization does not run the original's jobs, and does not send to its webhooks and notification
// channels.
func TestImportedCopyIsPaused(t *testing.T) {
	c := newTestStore(t)
	file := packed(t, "definition.json", organ,
		"webhooks/called/definition.json", `{"name": "called", "serverName": "example.org"}`,
		"webhooks/told/definition.json", `{"name": "told", "serverName": "example.org", "events": ["*"]}`,
		"notifications/ops/definition.json",
		`{"name": "ops", "channel": "mail", "notifiableViews": [{"actionType": "NOTIFY_ERROR", "active": true}]}`,
		"jobs/on/definition.json", `{"name": "on", "cron": "* * * * *", "action": "DELETE_HOST"}`)
	for name, want := range map[string][]string{"acme": nil, "copy": {"webhooks/told", "notifications/ops", "jobs/on"}} {
		res, err := transfer.Import(t.Context(), c.db, bytes.NewReader(file),
			transfer.Options{Name: name, Actor: "admin", AdminID: c.admin})
		if err != nil || !slices.Equal(res.Paused, want) {
			t.Errorf("%s: %v, paused %q, want %q", name, err, res.Paused, want)
		}

		hook, ok := state.Find[model.WebhookRow](c.db.Local(), model.ObjectNamed(res.UUID, "told"))
		if !ok || hook.Document.Wants("host.created") != (want == nil) {
			t.Errorf("%s: the webhook %+v", name, hook)
		}

		channel, ok := state.Find[model.NotificationRow](c.db.Local(), model.ObjectNamed(res.UUID, "ops"))
		if !ok || channel.Document.Wants(model.NoticeError) != (want == nil) {
			t.Errorf("%s: the channel %+v", name, channel)
		}
	}
}

// TestEveryTypeCanBeTransferred checks that each type of the layout has operations.
func TestEveryTypeCanBeTransferred(t *testing.T) {
	operations := transfer.TypeNames()
	for _, typ := range model.Types() {
		if !typ.Local && typ.Owner != "" && !slices.Contains(operations, typ.Name) {
			t.Errorf("nothing says how objects of type %s are listed and created", typ.Name)
		}
	}
}

// Jobs do not run while their organization is being imported.
func TestJobsOfAnImportWait(t *testing.T) {
	c := newTestStore(t)
	id := ""
	job := ""
	c.update(func(tx *state.Tx) error {
		o, err := orchestrate.BeginImport(tx, model.Organization{Name: "acme"}, "admin")
		if err != nil {
			return err
		}

		id = o.ID
		return jobs.Import(tx, o.ID, model.Job{Name: "j", Cron: "* * * * *", Action: "DANCE"},
			model.JobActor{UserID: c.admin})
	})

	later := time.Now().Add(time.Hour)
	c.db.SetClock(func() time.Time { return later })
	if due, next := jobs.Due(c.db.Local(), later); len(due) != 0 || !next.IsZero() {
		t.Errorf("due %v, next %v", due, next)
	}

	job = jobs.List(c.db.Local(), id)[0].ID
	c.update(func(tx *state.Tx) error { return jobs.RunDue(tx, job, jobs.World{}) }) // it would fail
	c.update(func(tx *state.Tx) error {
		_, err := orchestrate.FinishImport(tx, id, c.admin)
		return err
	})

	if due, _ := jobs.Due(c.db.Local(), later); len(due) != 1 || due[0] != job {
		t.Errorf("due once it is there: %v", due)
	}
}

// gate is a reader that stops in the middle until the test continues it.
type gate struct {
	io.Reader
	at     int
	read   int
	closed chan struct{} // when it stops
	open   chan struct{}
	err    error // instead of the rest
}

func (g *gate) Read(p []byte) (int, error) {
	if g.read >= g.at && g.closed != nil {
		close(g.closed)
		g.closed = nil
		<-g.open
		if g.err != nil {
			return 0, g.err
		}
	}

	n, err := g.Reader.Read(p[:min(len(p), 64)])
	g.read += n
	return n, err
}

// During an import, the organization is invisible and its name is free. If the client
// disconnects, it is deleted.
func TestImportIsInvisibleUntilItsEnd(t *testing.T) {
	from := newTestStore(t)
	id := from.seed(20, 20)
	from.update(func(tx *state.Tx) error { // random data at the end, so that hosts are imported before the end is received
		random := make([]byte, 120<<10)
		_, _ = rand.Read(random) // it never fails
		_, err := orchestrate.NotificationChannels().Create(tx, id, id,
			model.NotificationChannel{Channel: "x", Description: base64.StdEncoding.EncodeToString(random)}, true)
		return err
	})

	file := from.export(id)
	for _, broken := range []error{nil, errors.New("the client went away")} {
		c := newTestStore(t)
		before := c.rows()
		g := &gate{
			Reader: bytes.NewReader(file),
			at:     len(file) * 3 / 4,
			closed: make(chan struct{}),
			open:   make(chan struct{}),
			err:    broken,
		}

		stopped := g.closed
		done := make(chan error, 1)
		go func() {
			_, err := c.imports(g)
			done <- err
		}()

		select {
		case <-stopped:
		case err := <-done:
			t.Fatalf("the import ended: %v", err)
		}

		view := c.db.Local()
		if c.rows()["host"] == 0 {
			t.Error("nothing is imported yet")
		}

		if _, err := lookup.OrganizationByName(view, "acme"); model.CodeOf(err) != model.NotFound ||
			len(lookup.Organizations(view)) != 0 {
			t.Errorf("the organization is there: %v, %d", err, len(lookup.Organizations(view)))
		}

		close(g.open)
		err := <-done
		if broken == nil {
			if o, errThere := lookup.OrganizationByName(c.db.Local(), "acme"); err != nil || errThere != nil ||
				o.Importing != nil || c.rows()["host"] != 400 {
				t.Errorf("import: %v %v, rows %v", err, errThere, c.rows())
			}

			continue
		}

		if err == nil || !maps.Equal(before, c.rows()) {
			t.Errorf("a broken import: %v, rows %v", err, c.rows())
		}
	}
}

// If a node fails during an import, the leader deletes the organization some minutes later. Active imports are not
// deleted.
func TestLostImportsAreDeleted(t *testing.T) {
	c := newTestStore(t)
	now := time.Now()
	c.db.SetClock(func() time.Time { return now })
	before := c.rows()
	id := ""
	c.update(func(tx *state.Tx) error {
		o, err := orchestrate.BeginImport(tx, model.Organization{Name: "acme"}, "admin")
		if err != nil {
			return err
		}

		id = o.ID
		env, err := orchestrate.CreateEnvironment(tx, o.ID, model.Environment{Name: "e"})
		if err != nil {
			return err
		}

		for h := range 60 {
			if _, err := orchestrate.CreateHost(tx, o.ID, env.ID, model.Host{Name: fmt.Sprint("h", h)}); err != nil {
				return err
			}
		}

		return nil
	})

	drop := func() int {
		t.Helper()
		n, next, err := orchestrate.DeleteAbandonedImports(context.Background(), c.db)
		if err != nil || next <= 0 {
			t.Fatal(n, next, err)
		}

		return n
	}

	for range 3 {
		now = now.Add(8 * time.Minute)
		c.update(func(tx *state.Tx) error { return orchestrate.ContinueImport(tx, id) })
		if n := drop(); n != 0 {
			t.Errorf("%d imports that go on were deleted", n)
		}
	}

	now = now.Add(11 * time.Minute)
	c.update(func(tx *state.Tx) error { // time goes on with the log
		_, err := account.CreateUser(tx, model.User{Username: "tick"}, "")
		return err
	})

	before["user"]++
	if n := drop(); n != 1 || !maps.Equal(before, c.rows()) {
		t.Errorf("%d deleted; rows %v, want %v", n, c.rows(), before)
	}

	err := c.db.Update(t.Context(), func(tx *state.Tx) error { return orchestrate.ContinueImport(tx, id) })
	if model.CodeOf(err) != model.Conflict {
		t.Errorf("an import goes on after it was deleted: %v", err)
	}
}

// FuzzImport imports any file in an archive. It must not panic, or create an organization from an incomplete archive.
func FuzzImport(f *testing.F) {
	from := newTestStore(f)
	for _, file := range unpacked(f, from.export(from.seed(1, 1))) {
		f.Add(file.Name, file.Content)
	}

	f.Add("applications/a/files/f", []byte("${x"))
	f.Add("groups.json", []byte(`{"admin": ["nobody"]}`))
	f.Add("webhooks/w/definition.json",
		[]byte(`{"name": "w", "token": "********", "headers": [{"name": "X", "secret": true}]}`))
	c := newTestStore(f)
	before := c.rows()
	f.Fuzz(func(t *testing.T, name string, content []byte) {
		c := &testStore{t: t, db: c.db, admin: c.admin}
		file := packed(t, "definition.json", organ, "applications/a/definition.json", app, name,
			string(content), "jobs/j/definition.json", "{}")
		if _, err := c.imports(bytes.NewReader(file)); err == nil {
			t.Fatal("an archive with a job without a name was imported")
		}

		if after := c.rows(); !maps.Equal(before, after) {
			t.Fatalf("rows before %v, after %v", before, after)
		}
	})
}
