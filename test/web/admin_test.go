//go:build lab

package web

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/chromedp/chromedp/kb"

	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/test/site"
)

// shownSecret returns the first value that the open dialog offers to copy.
func shownSecret(p *Page) string {
	const code = `document.querySelector("dialog .field code")`
	p.Wait(code)
	return p.Eval(code + ".textContent")
}

// submit sends the form of the open dialog, and waits until that has closed.
func submit(p *Page) {
	p.t.Helper()
	p.Click("css:dialog .form-footer .primary")
	p.Wait(`!document.querySelector("dialog form")`)
}

// inspect checks the accessibility of the screen, and takes its pictures.
func inspect(p *Page, name string) {
	p.t.Helper()
	p.Axe()
	p.Screenshots(name)
}

func TestPeopleAreInvitedAndMovedBetweenGroups(t *testing.T) {
	s := lab.Organization(t, "People")
	guest := lab.Organization(t, "Guests").NewUser("guest", "{O}/groups/users")
	s = s.NewUser("manager", "{O}/groups/admin") // cluster administrators add people without an invitation
	p := s.Open("{O}/people")
	p.Click("Add person")
	p.Fill("User name", "guest")
	p.Fill("Group", "users")
	p.See("can run anything as root")
	p.Fill("Environment", "Production")
	submit(p)
	p.See("Their answer")

	g := guest.Open("/account")
	g.See("People / Production", "This session")
	inspect(g, "account")
	g.Click("Accept")
	submit(g)
	p.See("No invitation is open.")

	p.Click("guest in readonly, Production")
	submit(p)
	p.Click("guest in users, Production")
	submit(p)
	if strings.Contains(s.Do("GET", "{E}/groups/users", nil), "guest") ||
		!strings.Contains(s.Do("GET", "{E}/groups/readonly", nil), "guest") {
		t.Errorf("groups: %s", s.Do("GET", "{O}/groups/tree", nil))
	}

	inspect(p, "people")

	g.Click("Turn on")
	g.Click("Show secret")
	g.See("needs your password")
	g.Fill("Your password", guest.Password)
	g.Click("Show secret")
	g.Fill("One-time code", "12345")
	g.Click("css:dialog .primary")
	g.Wait(`document.querySelector("dialog .notice.error")`)
	g.Click("Close")
	g.Click("Change password")
	g.Fill("Your password", guest.Password)
	guest.Password = "another password"
	g.Fill("New password", guest.Password)
	g.Click("css:dialog .primary")
	g.See("Your password is changed.")
	guest.Do("GET", "/account", nil)
}

func TestOffboardingShowsWhatItRevokes(t *testing.T) {
	s := lab.Organization(t, "Offboarding")
	leaver := s.NewUser("leaver", "{O}/groups/users")
	s.Do("PUT", "{O}/groups/users", map[string]any{"users": []any{}})
	s.Do("PUT", "{O}/groups/admin", map[string]any{"users": []map[string]string{{"username": s.User}, {"username": "leaver"}}})
	leaver.Do("POST", "{O}/applicationkeys/", map[string]string{"name": "nightly", "group": "deployers"})
	p := s.Open("{O}/keys")
	p.See("nightly", "deployers", "leaver")
	wantAbsent(t, "the keys", p.Text(), "auditors")

	p.Visit("{O}/people")
	p.Click("Offboard")
	p.See("API key (1)", "nightly: revoked")
	submit(p)
	p.Gone("leaver")
	if keys := s.Do("GET", "{O}/applicationkeys/", nil); strings.Contains(keys, "nightly") {
		t.Errorf("the key remains: %s", keys)
	}
}

func TestNewKeyIsShownOnceAndAudited(t *testing.T) {
	s := lab.Organization(t, "Keys")
	p := s.Open("{O}/keys")
	p.Click("Add key")
	p.Fill("Name", "deploy")
	submit(p)
	token := shownSecret(p)
	p.Click("Done")
	p.See("deploy")
	if len(token) < 20 || strings.Contains(p.Eval("document.body.outerHTML + JSON.stringify(localStorage)"), token) {
		t.Errorf("the token %q is too short, or still in the page", token)
	}

	p.Click("Create token")
	submit(p)
	p.Click("Done")
	p.See("0 of 1")
	inspect(p, "keys")
	p.Click("Revoke")
	submit(p)
	p.Gone("0 of 1")

	p.Visit("{O}/quota")
	p.Click("Edit organization")
	p.Fill("Description", "The shop")
	submit(p)
	p.Click("Edit quota")
	p.Fill("Hosts", "7")
	submit(p)
	p.See("The shop", "0 of 7")
	inspect(p, "organization")

	p.Visit("{O}/audit")
	p.See("applicationkeys.create", "Created API key")
	p.Fill("Filter records", "action:organizations.update")
	p.Gone("applicationkeys.create")
	p.Click("css:.record summary")
	p.See("Before", "The shop")
	inspect(p, "audit")
}

func TestWorkflowShowsItsNextRunsAndKeepsTheEditOfAnotherUser(t *testing.T) {
	s := lab.Organization(t, "Schedules")
	p := s.Open("{O}/workflows")
	p.Click("Add workflow")
	p.Fill("Name", "monthly")
	p.Fill("Hosts", "env:Production")
	p.Fill("Steps", "- patch\n- check: systemctl is-system-running")

	// The error stays in view even if the form is taller than the window.
	p.Resize(1440, 600)
	p.Fill("Schedule", "someday")
	p.Wait(`document.querySelector("dialog .write > [role=alert]")?.getBoundingClientRect().bottom <=
		document.querySelector("dialog .form-footer").getBoundingClientRect().top`)
	p.Screenshot("workflow-error")
	p.Resize(1440, 900)

	p.Fill("Schedule", "0 3 29 2 *")
	p.See("29 February", "1 workflow will be created")
	inspect(p, "workflow")
	submit(p)
	p.See("systemctl is-system-running", "This workflow has not run yet.")

	p.Click("Edit")
	p.See("Plan:")
	s.Do("PUT", "{O}/workflows/monthly", `{"description": "theirs"}`)
	p.Fill("Schedule", "second tue 22:00 Europe/Berlin")
	p.See("Someone else has changed this.")
	submit(p)
	p.See("theirs", "second tue 22:00 Europe/Berlin")
	p.Visit("{O}/workflows")
	p.See("patch, check")
	inspect(p, "workflows")
}

func TestSiteIsAdministeredInTheBrowser(t *testing.T) {
	credentials := filepath.Join(t.TempDir(), "s3-credentials")
	if err := os.WriteFile(credentials, []byte("aws_access_key_id = a\naws_secret_access_key = b\n"), 0o600); err != nil {
		t.Fatal(err)
	}

	s, nodes := lab.Site(t, site.Config{
		Nodes: 3,
		Args: []string{"--open-registration", "--webhook-allow", "127.0.0.0/8",
			"--backup-url", "http://127.0.0.1:1/nobody-listens", "--backup-credentials-file", credentials},
	})

	s.CreateOrganization("acme")
	register(s, nodes)
	p := s.Open("/users")
	p.See("visitor@example.org")
	inspect(p, "users")
	p.Click("visitor")
	p.See("Sessions")
	inspect(p, "user")
	p.Click("Delete")
	submit(p)
	p.Gone("visitor@example.org")
	p.Click("Add user")
	p.Fill("User name", "second")
	p.Fill("Password", "a long password")
	p.Fill("Email address", "second@example.org")
	submit(p)
	p.See("second@example.org")

	deliverTests(p)
	listOrganizations(p)

	p.Visit("/cluster")
	p.See("1 of 3 voters", "between nodes")
	p.Click("Add node")
	submit(p)
	p.See("muster server --join")
	p.Click("Done")
	p.Allow("was loaded over an insecure connection") // said of each download without TLS
	p.Click("Save backup")
	p.See("can only be restored with the cluster's keys")
	submit(p)
	p.See("Local backups on n", "Backups in S3", "No backup yet",
		"The backup to S3 failed at", "connection refused", "n2: info")
	p.Click("Change level")
	submit(p)
	p.See("n1: debug, until", "n2: debug, until", "n3: debug, until")
	p.Click("Save bundle")
	p.See("This takes about 5 seconds")
	submit(p)
	inspect(p, "cluster")
}

func register(s *Server, nodes *site.Site) {
	p := s.Browser()
	p.Go("/")
	p.Click("Create an account")
	p.Fill("Email address", "visitor@example.org")
	p.Fill("User name", "visitor")
	p.Fill("Password", "a long password")
	inspect(p, "register")
	p.Click("Create account")
	p.See("Confirm your account")
	token := regexp.MustCompile(`waits for its confirmation.*token(?:=|":)"?([^"\s]+)`)
	var found [][]byte
	poll.Until(s.t, "the token in the log", func() bool {
		log, _ := os.ReadFile(nodes.Nodes[0].Log)
		found = token.FindSubmatch(log)
		return found != nil
	})

	p.Fill("Token", string(found[1]))
	p.Click("Confirm")
	p.See("You can now sign in as visitor.")
}

// deliverTests adds a webhook and a notification, and tests both.
func deliverTests(p *Page) {
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/chat" {
			w.WriteHeader(http.StatusTeapot)
		}
	}))
	defer receiver.Close()

	p.Visit("{O}/webhooks")
	p.Click("Add webhook")
	p.Fill("Name", "deploys")
	p.Click("HTTP")
	p.Fill("Server", "127.0.0.1")
	p.Fill("Port", strings.TrimPrefix(receiver.URL, "http://127.0.0.1:"))
	submit(p)
	p.Click("Send test")
	submit(p)
	p.See("status 418", "Failed")
	inspect(p, "webhook")
	p.Click("Show as command")
	runShownCommand(p, "")
	p.Press(kb.Escape)

	p.Visit("{O}/notifications")
	p.Click("Add notification")
	p.Fill("Name", "operators")
	p.Fill("URL", receiver.URL+"/chat")
	p.See("1 notification will be created")
	inspect(p, "notification-form")
	submit(p)
	p.Click("Edit") // keeps the destination, which the page cannot read
	p.Click("Repaired drift")
	submit(p)
	p.Click("Send test")
	submit(p)
	p.See("offline, drift, failed, repaired, approval", "Succeeded")
	p.Screenshots("notification")
	p.Visit("{O}/notifications")
	inspect(p, "notifications")

	p.Click("Add notification")
	p.Fill("Name", "mailed")
	p.Click("Email")
	p.Fill("Email addresses", "ops@example.org")
	p.See("Plan:")
	runShownCommand(p, " --dry-run")
	submit(p)
	p.server.WaitFor("{O}/notifications/mailed", "ops@example.org")
}

// listOrganizations visits the list of all organizations.
func listOrganizations(p *Page) {
	p.Go("/organizations")
	p.See("Storage")
	inspect(p, "organizations")
}

func TestAPIDocumentationNeedsNoSession(t *testing.T) {
	p := lab.Organization(t, "Documentation").Browser()
	p.Go("/api/docs")
	p.See("hosts.create")
	p.Fill("Filter operations", "jobs.create")
	p.See("1 operation below")
	p.Click("css:summary")
	p.See(`"cron": "text"`, "dry_run")
	inspect(p, "documentation")
}

func TestReportsShowTheTimelineOfADeletedHost(t *testing.T) {
	s := lab.Organization(t, "Reports")
	s.Do("POST", "{E}/hosts/", `{"name": "retired1"}`)
	s.Do("DELETE", "{E}/hosts/retired1", "")
	p := s.Open("{O}/reports")
	p.See("No patches", "Export CSV")
	inspect(p, "patch-report")

	p.Click("Deleted hosts")
	p.Click("retired1")
	p.See("Timeline of retired1", "host retired1")
}
