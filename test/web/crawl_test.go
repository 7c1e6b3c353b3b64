//go:build lab

package web

import (
	"encoding/json"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/internal/poll"
)

// crawl follows the links from the open page, and calls check on one screen for each path, or with deep for each set of
// parameters.
func crawl(p *Page, deep bool, check func(address string)) {
	p.t.Helper()
	ids := regexp.MustCompile(`=[^&]*|rollouts/.*|web-\d+`)
	passedOver := regexp.MustCompile(`^/api|level=|/terminal/`) // a terminal needs a document of its own
	seen := map[string]bool{}
	for queue := []string{p.Eval("location.pathname")}; len(queue) > 0; queue = queue[1:] {
		p.Visit(queue[0])
		check(queue[0])
		var links []string
		must(p.t, json.Unmarshal(
			[]byte(p.Eval(`[...document.querySelectorAll("a[href]")].map((a) => a.getAttribute("href"))`)), &links))
		for _, link := range links {
			if strings.HasPrefix(strings.ToLower(link), "javascript:") {
				p.t.Errorf("%s links to %s", queue[0], link)
			}

			kind := ids.ReplaceAllString(link, "=")
			if !deep {
				kind, _, _ = strings.Cut(kind, "?")
			}

			if strings.HasPrefix(link, "/") && !passedOver.MatchString(link) && !seen[kind] {
				seen[kind] = true
				queue = append(queue, link)
			}
		}
	}

	p.t.Logf("%s saw %d screens", p.server.User, len(seen))
	if len(seen) < 10 {
		p.t.Errorf("only these screens were found: %v", seen)
	}
}

const (
	hostileName = `"><img src=x onerror=alert(1)>'${7*7}$(x)?#&\` // names cannot have slashes or invisible characters
	hostileText = hostileName + "</textarea>\"><script>alert(2)</script>\u202e\u200fcba"
)

// newHostile returns an organization in which every name and text is an attack.
func newHostile(t *testing.T) *Server {
	s := lab.Organization(t, hostileName)
	quoted := func(text string) string {
		encoded, err := json.Marshal(text)
		must(t, err)
		return string(encoded[1 : len(encoded)-1])
	}

	parts := strings.NewReplacer(
		"NAMED", `"name": "NAME", "description": "TEXT"`,
		"SETTINGS", `"settings": [{"key": "NAME", "value": "TEXT"}]`,
		"PARAMETERS", `"parameters": [{"name": "NAME", "key": "NAME", "description": "TEXT", "value": "TEXT",
			"schema": {"type": "string", "pretty": "TEXT", "description": "TEXT", "default": "TEXT", "enum": ["TEXT", "NAME"]}}]`)
	texts := strings.NewReplacer("NAME", quoted(hostileName), "TEXT", quoted(hostileText))
	at := func(path string) string { return "{O}/" + strings.ReplaceAll(path, "*", url.PathEscape(hostileName)) }
	create := func(path, body string) { s.Do("POST", at(path), texts.Replace(parts.Replace(body))) }
	s.Do("DELETE", "{E}", nil)
	s.Do("PUT", "{O}", map[string]string{"description": hostileText})
	create("settings/", `{"key": "NAME", "value": "TEXT"}`)
	create("environments/", `{NAMED, SETTINGS}`)
	create("platforms/", `{NAMED, SETTINGS, PARAMETERS, "files": [{"name": "NAME"}], "driver": {"className": "NAME"}}`)
	create("distributions/", `{NAMED, SETTINGS, PARAMETERS, "files": [{"name": "NAME"}], "url": "javascript:alert(3)"}`)
	create("applications/", `{NAMED, PARAMETERS, "url": "javascript:alert(3)", "documentation": "TEXT", "license": "TEXT",
		"files": [{"name": "NAME", "path": "/etc/NAME"}], "directories": [{"name": "NAME", "path": "/srv/NAME"}],
		"users": [{"name": "shop", "fullName": "NAME"}], "compatibility": [{"type": "TEXT", "version": "TEXT"}],
		"handlers": [{"name": "NAME", "on": ["NAME"], "do": [{"action": "update", "resource": "file://NAME"}]}]}`)
	for _, kind := range []string{"applications", "platforms", "distributions"} {
		s.Upload(at(kind+"/*/files/*/content"), hostileText)
	}

	s.Upload(at("applications/*/thumb"), `<svg xmlns="http://www.w3.org/2000/svg" onload="alert(4)"/>`)
	create("environments/*/hosts/",
		`{NAMED, SETTINGS, "platform": "NAME", "distribution": "NAME", "applications": ["NAME"]}`)
	create("environments/*/hosts/*/instance/", `{}`)
	create("hostgroups/", `{NAMED, SETTINGS, "hosts": [{"environment": "NAME", "host": "NAME"}]}`)
	create("roles/", `{NAMED, SETTINGS, "q": "*", "applications": ["NAME"]}`)
	create("applicationkeys/", `{NAMED, "method": "TOKEN", "group": "users"}`)
	create("webhooks/",
		`{NAMED, "method": "PUT", "protocol": "HTTPS", "serverName": "example.org", "authenticationMethod": "NO_AUTH"}`)
	create("notifications/", `{"channel": "NAME", "description": "TEXT", "value": "{}"}`)
	create("jobs/",
		`{NAMED, "action": "REBUILD_HOST", "cron": "0 0 29 2 *", "input": "organizations/NAME/environments/NAME/hosts/NAME"}`)
	s.WaitFor("{O}/hosts/?q=state:in-sync", `"total":1`)
	create("workflows/", `{"name": "NAME steps", "hosts": "*", "steps": [{"handler": {"app": "NAME", "name": "NAME"}}]}`)
	create("workflows/", `{"name": "NAME stages", "stages": [{"name": "NAME", "workflow": "NAME steps"}]}`)
	create("workflows/", `{"name": "NAME command", "description": "TEXT", "hosts": "*", "steps": [{"run": "TEXT"}]}`)
	s.Do("PUT", at("workflows/*%20stages/_run"), nil)
	s.WaitFor(at("workflows/*%20stages/runs/"), `"state":"succeeded"`)
	must(t, filepath.WalkDir(filepath.Join(s.Dir, "machines"), func(path string, _ fs.DirEntry, _ error) error {
		if strings.HasSuffix(path, "/etc/"+hostileName) {
			return os.WriteFile(path, []byte("drift "+hostileText), 0o644)
		}

		return nil
	}))

	s.WaitFor("{O}/hosts/?q=state:drifted", `"total":1`)
	s.Do("PUT", at("environments/*"), `{"gates": {"approvalAbove": 0}}`)
	s.RequestApproval("PUT", at("workflows/*%20command/_run"), nil)
	user := s.NewUser("target", "{O}/groups/admin")
	s.Do("PUT", "/users/target", map[string]string{"fullname": hostileText})
	user.Do("POST", "/account/sessions/", map[string]string{"description": hostileText})
	return user
}

func TestHostileTextIsShownAsText(t *testing.T) {
	t.Parallel()
	p := newHostile(t).Open("/account")
	var visited, withText []string
	check := func(address string) {
		if found := p.Eval(
			`document.querySelector("body script, [onerror], img.thumbnail")?.outerHTML ?? probe.refusals.splice(0).join()`); found != "" {
			t.Errorf("%s: %s", address, found)
		}

		p.See(hostileName)
		visited = append(visited, address)
		if strings.Contains(p.Text(), "<script>alert(2)</script>") {
			withText = append(withText, address)
		}
	}

	crawl(p, true, check)
	for _, screen := range []string{`/library$`, `/notifications/.`, `%20stages/\w+$`, `%20steps/\w+$`} {
		if !slices.ContainsFunc(visited, regexp.MustCompile(screen).MatchString) {
			t.Errorf("the crawl visited no screen that matches %s", screen)
		}
	}

	for _, screen := range []string{
		`/applications$`, `/settings$`, `/drift$`, `/roles$`, `/workflows/.*%20command$`, `/approvals/\w+$`,
	} {
		// On a busy machine a screen can seem settled before it is complete, so it is visited again.
		matches := regexp.MustCompile(screen).MatchString
		addresses := slices.Clone(visited)
		poll.Until(t, "the text on a screen that matches "+screen, func() bool {
			for _, address := range addresses {
				if matches(address) && !slices.ContainsFunc(withText, matches) {
					p.Visit(address)
					check(address)
				}
			}

			return slices.ContainsFunc(withText, matches)
		})
	}

	p.Go("{O}/terminal" + strings.Repeat("/"+url.PathEscape(hostileName), 2))
	p.See("Not connected")
	check("the terminal")
	site := *p.server
	site.User = "admin"
	site.Password = site.adminPassword
	p = site.Open("/users")
	for _, address := range []string{"/users", "/users/target", "/organizations"} {
		p.Visit(address)
		check(address)
	}
}

// Deployers may operate and enroll hosts, but not manage access; readers may change nothing.
func TestDeployerAndReaderSeeNoSecretAndNothingRefused(t *testing.T) {
	t.Parallel()
	for group, refused := range map[string]string{
		"deployers": `Reveal|Connect|Invite|Rotate|Add (key|person)|Create key`,
		"readonly":  `Reveal|Connect|Invite|Rotate|Add|Create|New|Edit|Save|Delete|Remove|Install|Uninstall|Apply|Reapply|Retry|Revert|Run|Provision`,
	} {
		t.Run(group, func(t *testing.T) {
			t.Parallel()
			p := newShop(t, "Seen by "+group).NewUser("in-"+group, "{O}/groups/"+group).Open("{O}")
			check := func(address string) {
				wantAbsent(t, address, p.Text()+
					p.Eval(`[document.body.outerHTML, ...[...document.querySelectorAll("input")].map((i) => i.value)]`), shopSecret)
				buttons := `[...document.querySelectorAll("main :is(button, .btn)")].map((b) => b.innerText.trim()).filter((b) => /^(` + refused + `)\b/.test(b))`
				if found := p.Eval(`[...` + buttons + `, ...probe.refusals.splice(0)].join()`); found != "" {
					t.Errorf("%s: %s", address, found)
				}
			}

			crawl(p, false, check)
			for address, text := range map[string]string{
				shopHost + "/settings?of=applications:web&key=tls_key": "string, secret",
				"{O}/applications/web?file=key":                        "********",
				"{O}/people":                                           "in-" + group,
			} {
				p.Visit(address)
				p.See(text)
				check(address)
			}
		})
	}
}

func TestUserOfOneEnvironmentSeesNothingOfOthers(t *testing.T) {
	t.Parallel()
	s := newShop(t, "Walled")
	const other = "{O}/environments/forbidden"
	s.Do("POST", "{O}/environments/",
		`{"name": "forbidden", "settings": [{"key": "port", "value": 1}, {"key": "tls_key", "value": "k"}]}`)
	s.Do("POST", "{O}/settings/", `{"key": "forbidden_key", "value": "forbidden value"}`)
	s.Do("POST", other+"/hosts/",
		`{"name": "forbidden-1", "platform": "lab", "distribution": "debian", "applications": ["web"]}`)
	s.Do("POST", other+"/hosts/forbidden-1/instance/", "{}")
	p := s.NewUser("walled", "{E}/groups/users").Open("{O}")

	// Each answer is searched, not only what the screens show of it.
	p.Eval(`((plain) => (window.fetch = async (...request) => {
		const response = await plain(...request);
		response.clone().text().then((text) => text.includes("forbidden") && console.error(response.url + " " + text), () => {});
		return response;
	}))(window.fetch).name`)

	crawl(p, false, func(address string) { wantAbsent(t, address, p.Text(), "forbidden") })

	p.Visit("{O}/hosts")
	s.Do("POST", other+"/hosts/", `{"name": "forbidden-2"}`)
	s.Do("POST", "{E}/hosts/", `{"name": "web-03"}`)
	p.See("web-03")
	wantAbsent(t, "the live list", p.Text(), "forbidden")
}

func TestCheckOfCommandsSeesFaults(t *testing.T) {
	for _, line := range []string{
		"muster host", "muster host fly", "muster host show", "muster host show a b",
		"muster host show a --fly", "muster host show 'a", "muster host fly list", "muster host show a -E b",
	} {
		if lab.commandFault(t, line) == "" {
			t.Errorf("%s passes", line)
		}
	}
}
