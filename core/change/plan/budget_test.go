package plan_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/comodit/appformat"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// copiedDefault returns an application with one default of the given width, and 990 defaults that copy it.
func copiedDefault(width string) string {
	parameters := []string{`{"key": "width", "value": 1}`, `{"key": "a", "value": "${''?left_pad(` + width + `)}"}`}
	for i := range 990 {
		parameters = append(parameters, fmt.Sprintf(`{"key": "p%d", "value": "${a}"}`, i))
	}

	return `{"format": 2, "name": "x", "packages": [{"name": "p"}], "parameters": [` + strings.Join(parameters, ",") + `]}`
}

const (
	// large is a parameter of 1 MB, and doubled is a template that spends 2 MB on it without any output.
	large   = `{"key": "a", "value": "${''?left_pad(1000000)}"}`
	doubled = "<#assign s = a + a>"
)

// repeatedFile returns an application that renders a content count times.
func repeatedFile(name string, count int, content string) string {
	return fmt.Sprintf(`{"format": 2, "name": %q, "parameters": [`+large+`],
		"files": [{"name": "f", "each": "${1..%d}", "path": "/%[1]s/${item}", "content": %[3]q}]}`, name, count, content)
}

// allocatedMiB returns how much memory fn allocates, including garbage. Tests that use it must not be parallel.
func allocatedMiB(fn func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	fn()
	runtime.ReadMemStats(&after)
	return (after.TotalAlloc - before.TotalAlloc) >> 20
}

// preview expands an application that is not stored for the host.
func (w adapting) preview(r state.Reader, doc string) error {
	w.T.Helper()
	draft, err := appformat.Decode([]byte(doc))
	w.Must(err)
	host, _ := state.Get[model.HostRow](r, w.HostID)
	return coretest.Err(plan.PreviewApplication(r, host, "", &draft, resolve.SeeAll))
}

func TestPreviewFailsWhenItsTemplatesExhaustTheBudgetTogether(t *testing.T) {
	const loop = "<#list 1..400000 as i></#list>"
	w := newAdapting(t)
	for name, c := range map[string]struct{ doc, want string }{
		"a copied default":   {copiedDefault("1000000"), "64 MiB together"},
		"a repeated content": {repeatedFile("x", 9000, loop), "5000000 steps together"},
		"fields and contents that fit alone": {
			`{"format": 2, "name": "x", "parameters": [` + large + `], "files": [{"name": "f", "each": "${1..20}",
				"path": "/${item}", "when": "${(a + a)??}", "content": "` + doubled + `"}]}`,
			"file f[",
		},
		"a repeated attribute": {
			`{"format": 2, "name": "x", "parameters": [` + large + `], "resources": [{"collection": "cron", "name": "c",
				"each": "${1..90}", "attributes": {"user": "u", "schedule": "@daily", "command": "x` + doubled + `"}}]}`,
			"64 MiB together",
		},
	} {
		var err error
		allocated := allocatedMiB(func() { err = w.preview(w.DB.Local(), c.doc) })
		if model.CodeOf(err) != model.Invalid || !strings.Contains(err.Error(), c.want) ||
			!strings.Contains(err.Error(), " together") {
			t.Errorf("%s: got %v, want %q", name, err, c.want)
		}

		// This includes garbage, so the process needs far less.
		if allocated > 2000 {
			t.Errorf("%s: allocated %d MiB", name, allocated)
		}
	}
}

func TestExhaustedExpansionIsNotRepeatedAfterARestartUntilItsInputsChange(t *testing.T) {
	w := newAdapting(t, copiedDefault("width"))
	w.Finish(w.HostID)
	w.set("width", "1000000")
	w.fails("64 MiB together")

	// As after a restart, the rows are decoded again, so the cache has nothing for them.
	w.DB.Restore(t, w.DB.Save(t))
	view := revision.ViewOf(w.DB.Local(), w.HostID)
	installed, _ := state.Find[model.InstallationRow](view, model.InstallationsOf(w.HostID))

	var err error
	if allocated := allocatedMiB(func() { _, err = plan.Expansion(view, installed) }); allocated > 20 {
		t.Errorf("the expansion was repeated, and allocated %d MiB", allocated)
	}

	w.ExpectError(err, model.Invalid, "64 MiB together")
	if app, _ := plan.ApplicationOn(view, installed); len(app.Document.Packages) != 1 {
		t.Errorf("the host has lost its package: %v", app.Document.Packages)
	}

	w.Do(func(tx *state.Tx) error {
		return coretest.Err(orchestrate.UpdateSetting(tx, w.At, "width", []byte(`{"value": 2}`), delivery.Trigger{}))
	})
	w.Must(coretest.Err(plan.Expansion(revision.ViewOf(w.DB.Local(), w.HostID), installed)))
}

// endingContext ends after it has been checked a number of times.
type endingContext struct {
	context.Context
	checks *int
}

func (c endingContext) Err() error {
	*c.checks--
	if *c.checks < 0 {
		return context.Canceled
	}

	return nil
}

func TestCanceledRequestStopsRenderingAndStoresNoFailure(t *testing.T) {
	w := newAdapting(t)
	w.App(`{"format": 2, "name": "x", "files": [{"name": "f", "path": "/<#list 1..50000 as i></#list>${'f'}",
		"content": "<#list 1..50000 as i></#list>"}]}`)

	// The first number ends the request within the field, and the second within the content.
	for _, checks := range []int{100, 300} {
		err := w.Try(func(tx *state.Tx) error {
			tx.SetAdmission(func(string) (context.Context, error) { return endingContext{t.Context(), &checks}, nil })
			return w.Install(w.HostID, "x")(tx)
		})
		if !errors.Is(err, context.Canceled) || checks < -10 {
			t.Fatalf("got %v, %d checks after the end", err, -checks)
		}
	}

	w.Do(w.Install(w.HostID, "x"))
	if open := w.Open(w.HostID); len(open) != 1 || open[0].Tasks[0].Fail != "" {
		t.Errorf("the next request plans %s", model.ToJSON(open))
	}
}

func TestNumbersWithHugeExponentsFailInTemplates(t *testing.T) {
	w := newAdapting(t)
	for _, template := range []string{
		"${'1e-9999999'?number}", "${'1e9999999'?number}", "${'0e99999999999999999999'?number}",
		"${'[1e-9999999]'?eval_json[0] + 1}",
	} {
		err := w.preview(w.DB.Local(), repeatedFile("x", 1, template))
		w.ExpectError(err, model.Invalid, "line 1")
	}
}

func TestHashingALongPasswordExhaustsTheBudget(t *testing.T) {
	password := strings.Repeat("p", 50_000)
	w := newAdapting(t, `{"format": 2, "name": "x", "users": [{"name": "u", "password": "`+password+`"}]}`)
	w.fails("5000000 steps together")
}

func TestCanceledRequestIsNotAdmittedAgain(t *testing.T) {
	w := newAdapting(t)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()

	err := w.Try(func(tx *state.Tx) error {
		tx.SetAdmission(func(string) (context.Context, error) { return ctx, nil })
		state.Admit(tx, w.Org)
		return nil
	})
	if !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
}

func TestSchemaChecksCountTowardTheTemplateBudget(t *testing.T) {
	var parameters []string
	for i := range 5 {
		parameters = append(parameters,
			fmt.Sprintf(`{"key": "p%d", "value": "${''?left_pad(40000)}", "schema": {"pattern": "^ {1,500}"}}`, i))
	}

	w := newAdapting(t)
	err := w.preview(w.DB.Local(), `{"format": 2, "name": "x", "parameters": [`+strings.Join(parameters, ",")+`]}`)
	w.ExpectError(err, model.Invalid, "5000000 steps together")
}

func TestApplicationsOfAHostShareALimit(t *testing.T) {
	var docs []string
	for i := range 4 {
		docs = append(docs, repeatedFile(fmt.Sprint("a", i), 25, doubled))
	}

	w := newAdapting(t, docs...)
	w.Do(func(tx *state.Tx) error {
		for _, task := range plan.Reapply(revision.ViewOf(tx, w.HostID), w.HostID, plan.KeepStrays).Tasks {
			refused := strings.Contains(task.Fail, "other applications")
			if refused != (task.Origin.Application == "a3") || (!refused && task.Fail != "") {
				t.Errorf("%s: %q", task.Description, task.Fail)
			}
		}

		return nil
	})
}

func TestFileThatFailsForLackOfBudgetCountsAsReadingEarlierSecrets(t *testing.T) {
	w := newAdapting(t, `{"format": 2, "name": "x",
		"parameters": [`+large+`, {"key": "pw", "value": "hush", "schema": {"secret": true}}], "files": [
		{"name": "a", "each": "${1..40}", "path": "/a${item}", "content": "<#if pw == 'hush'>`+doubled+`</#if>"},
		{"name": "b", "path": "/b", "content": "${1}"}]}`)
	if task := w.Open(w.HostID)[0].Tasks[40]; !strings.Contains(task.Fail, "together") || !task.Secret {
		t.Errorf("the last file has the error %q and Secret %v", task.Fail, task.Secret)
	}
}
