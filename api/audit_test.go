package api_test

import (
	"bytes"
	"flag"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/api/views"
	"github.com/muster-hq/muster/api/views/worker"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/testenv"
)

// auditWatch checks every request of this package's tests: a successful write has exactly one
// audit record with its actor; refused, repeated and dry-run writes have none.
type auditWatch struct {
	mu      sync.Mutex
	written map[string]bool // routes with a successful write
}

var watch = auditWatch{written: map[string]bool{}}

// TestMain runs the tests. After a run of all tests it reports writing routes that no test has called successfully.
func TestMain(m *testing.M) {
	if len(os.Args) == 2 && os.Args[1] == views.WorkerArgument {
		worker.Main(os.Stdin, os.Stdout)
		syscall.Exit(0) // os.Exit takes a second under the race detector
	}

	testenv.Parallel(4)
	code := m.Run()
	if run := flag.Lookup("test.run"); code == 0 && !testing.Short() && run.Value.String() == "" &&
		flag.Lookup("test.skip").Value.String() == "" && flag.Lookup("test.list").Value.String() == "" &&
		flag.Lookup("test.fuzz").Value.String() == "" {
		if missing := watch.missing(); len(missing) > 0 {
			fmt.Printf("no test does what these routes write, so nothing says that it is audited:\n  %s\n",
				strings.Join(missing, "\n  "))
			code = 1
		}
	}

	os.Exit(code)
}

// longSequence begins a parallel test that sends thousands of requests, one at a time. The race detector would find
// little in it.
func longSequence(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("-short: thousands of requests")
	}

	t.Parallel()
}

// writes reports whether a route writes when it succeeds.
func writes(r spec.Route) bool {
	switch r.Name {
	case "host.preview", "applications.convert", "sites.compare", "account.identities.link": // these write nothing
		return false
	case "host.applications.files.link.show", "host.platform.files.link.show",
		"host.distribution.files.link.show", "links.show", "cluster.debug.bundle":
		return true
	}

	return r.Method != spec.GET
}

// missing returns the writing routes that no test has called successfully, except those that need a cluster. A rename
// counts as an update.
func (a *auditWatch) missing() []string {
	a.mu.Lock()
	defer a.mu.Unlock()

	var out []string
	for _, r := range spec.Routes() {
		if r.Built() && writes(r) && !a.written[r.Name+"@"+r.Level] && !strings.HasPrefix(r.Name, "cluster.") &&
			!strings.HasSuffix(r.Name, ".rename") {
			out = append(out, fmt.Sprintf("%s %s (%s)", r.Method, r.Pattern, r.Name))
		}
	}

	return out
}

// wrap checks the requests to a handler. db has its rows.
func (a *auditWatch) wrap(t testing.TB, db interface{ Local() *state.View }, h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		seen := &statusWriter{ResponseWriter: w, status: http.StatusOK}
		before := db.Local().Index()
		h.ServeHTTP(seen, r)
		id := w.Header().Get(spec.HeaderRequestID)
		rest, ok := strings.CutPrefix(r.URL.EscapedPath(), "/api")
		segs, err := spec.SplitPath(rest)
		if !ok || err != nil || id == "" {
			return
		}

		route, _, ok := api.FindRoute(r.Method, segs)
		if !ok || r.Method == http.MethodHead {
			return
		}

		if found := api.UndeclaredSecret(route.Name, seen.body.Bytes()); found != "" &&
			seen.status < 300 && route.Section != "Documentation" {
			t.Errorf("%s declares that its responses hold no secrets, and answered one: %s", route.Name, found)
		}

		user, _, _ := r.BasicAuth()
		var recs []model.AuditRecord
		if v := db.Local(); v.Index() != before { // searching the logs is slow
			recs = recordsOf(t, v, id)
		} else if route.Name == "sites.apply" || route.Name == "sites.report" {
			return // an apply with nothing to do writes nothing, and neither does a repeated report
		}

		a.check(t, recs, route, user, seen, r)
	})
}

func (a *auditWatch) check(
	t testing.TB,
	recs []model.AuditRecord,
	route spec.Route,
	user string,
	w *statusWriter,
	r *http.Request,
) {
	done := w.status < 300 && w.Header().Get(spec.HeaderReplayed) == "" &&
		!strings.Contains(strings.ToLower(r.URL.RawQuery), "dry_run=true")
	done = done && (route.Name != "rollouts.start" || !strings.HasPrefix(w.body.String(), `{"dryRun":true`))
	done = done && (route.Name != "login.code" || w.Header().Get("Set-Cookie") != "") // else it was a preview

	// The alert about an emergency account comes in addition to the request's own record.
	recs = slices.DeleteFunc(recs, func(rec model.AuditRecord) bool {
		return done && strings.HasPrefix(rec.Message, "the emergency account ")
	})

	// An appointment is recorded in the logs of both the cluster and the organization.
	if done && route.Name == "administrators.appoint" && len(recs) == 2 {
		recs = recs[:1]
	}

	switch {
	case route.Name == "account.verify", route.Name == "login.oidc.callback":
	case !writes(route):
		// Listing organizations is recorded in the log of each.
		if (len(recs) > 1 && route.Name != "organizations.list") ||
			slices.ContainsFunc(recs, func(rec model.AuditRecord) bool { return !rec.Read }) {
			t.Errorf("audit: %s %s: %d records: %+v", r.Method, r.URL.Path, len(recs), recs)
		}
	case !done || r.Method == http.MethodHead:
		recs = slices.DeleteFunc(recs, readsMachineFile)

		// These record the request before they do it, so a record may
		// belong to a request that failed.
		if before := []string{
			"account.register", "cluster.join", "host.instance.delete", "links.show", "webhooks.run",
		}; len(recs) > 0 && !slices.Contains(before, route.Name) {
			t.Errorf("audit: %s %s was answered %d, and is recorded: %+v", r.Method, r.URL.Path, w.status, recs)
		}
	case len(recs) != 1:
		t.Errorf("audit: %s %s (%s) was answered %d and has %d records",
			r.Method, r.URL.Path, route.Name, w.status, len(recs))
	default:
		rec := recs[0]

		// Who answers an invitation may decline it: the organization learns no address.
		noAddress := strings.HasPrefix(route.Name, "account.invitations.")
		if rec.Action != route.Name || (rec.Address == "") != noAddress || rec.Message == "" || rec.Object == "" ||
			(user != "" && rec.Actor != user && rec.Kind == model.ActorUser) {
			t.Errorf("audit: %s %s by %s: %+v", r.Method, r.URL.Path, user, rec)
		}

		a.mu.Lock()
		a.written[route.Name+"@"+route.Level] = true
		a.mu.Unlock()
	}
}

// readsMachineFile reports whether a record is about reading a file of a machine, as a dry run does to show a repair.
func readsMachineFile(rec model.AuditRecord) bool {
	return rec.Read && strings.Contains(rec.Object, "/instance/files/")
}

// recordsOf returns the audit records of a request from all logs.
func recordsOf(t testing.TB, v *state.View, id string) (out []model.AuditRecord) {
	t.Helper()
	for _, log := range state.Logs(v) {
		if kind, _, _ := model.LogOwner(log); kind != "audit" {
			continue
		}

		looked := 0
		state.ReadLogBack(v, log, state.LogRange{}, func(l state.LogRecord) bool {
			looked++
			if bytes.Contains(l.Data, []byte(id)) {
				rec, err := model.DecodeAudit(l.Data)
				if err != nil {
					t.Error(err)
				}

				out = append(out, rec)
			}

			return looked < 300
		})
	}

	return out
}

// statusWriter records a response's status.
type statusWriter struct {
	http.ResponseWriter
	status int
	body   bytes.Buffer
}

// Write implements http.ResponseWriter.
func (w *statusWriter) Write(b []byte) (int, error) {
	w.body.Write(b)
	return w.ResponseWriter.Write(b)
}

// WriteHeader implements http.ResponseWriter.
func (w *statusWriter) WriteHeader(status int) {
	w.status = status
	w.ResponseWriter.WriteHeader(status)
}

// Flush implements http.Flusher.
func (w *statusWriter) Flush() { _ = http.NewResponseController(w.ResponseWriter).Flush() }

// Unwrap is for http.ResponseController.
func (w *statusWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// logOf returns the audit log of an organization, or of the site for "", oldest first.
func (s *site) logOf(org string) (out []model.AuditRecord) {
	s.t.Helper()
	log := model.AuditSite
	if org != "" {
		o, ok := state.Find[model.OrganizationRow](s.db.Local(), model.OrganizationNamed(org))
		if !ok {
			s.t.Fatalf("there is no organization %s", org)
		}

		log = model.AuditLogOf(o.ID)
	}

	state.ReadLog(s.db.Local(), log, state.LogRange{}, func(l state.LogRecord) bool {
		rec, err := model.DecodeAudit(l.Data)
		if err != nil {
			s.t.Fatal(err)
		}

		out = append(out, rec)
		return true
	})

	return out
}

// lastOf returns the newest record of a write.
func (s *site) lastOf(org string) model.AuditRecord {
	s.t.Helper()
	for _, rec := range slices.Backward(s.logOf(org)) {
		if !strings.HasPrefix(rec.Message, "read ") {
			return rec
		}
	}

	s.t.Fatalf("nothing was done to %q", org)
	return model.AuditRecord{}
}

func TestMaskedReadsAreNotAudited(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	before := s.db.Local().Index()
	for _, a := range []answer{
		s.raw("GET", inAcme+"?obfuscate=true", ""),
		s.raw("POST", web1+"/_preview?obfuscate=true", `{"template": "a"}`),
	} {
		if a.status != 200 || strings.Contains(a.body, "secretKey") {
			t.Errorf("%d %s", a.status, a.body)
		}
	}

	if s.db.Local().Index() != before {
		t.Error("a masked read was recorded")
	}
}
