//go:build lab

package web

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/drivers/simulate"
)

const siteApplication = `{"name": "web", "description": "The public site", "packages": [{"name": "nginx"}], "services": [{"name": "nginx", "enabled": true}],
	"parameters": [{"name": "Port", "key": "port", "value": 80, "schema": {"type": "integer"}}],
	"files": [{"name": "site.conf", "path": "/etc/nginx/site.conf", "mode": "644", "template": {"name": "site.conf"}}],
	"handlers": [{"name": "restart", "on": ["port"], "do": [{"action": "restart", "resource": "service://nginx"}]}]}`

const siteConfiguration = `upstream app {
  server 127.0.0.1:9000;
}

server {
  listen ${port};
  server_name www.example.org;
  client_max_body_size 8m;
  root /srv/www;

  location /health {
    return 200 "ok";
  }
}
`

// machineSet is a set of real agents in the test's process, each on a directory of its own. They outlive a killed node.
type machineSet struct {
	*Server
	driver *simulate.Driver
	dir    string
	roots  map[string]string // by host
}

// startMachines creates the application web, and enrolls hosts with it in Production.
func startMachines(s *Server, hosts ...string) *machineSet {
	s.t.Helper()
	s.Do("POST", "{O}/applications/", siteApplication)
	s.Upload("{O}/applications/web/files/site.conf/content", siteConfiguration)
	m := &machineSet{Server: s, dir: quietDir(s.t), roots: map[string]string{}}
	m.enroll("Production", hosts...)
	return m
}

// quietDir returns a directory in memory, if there is one. Agents wait for the disk at each step, and watch the
// directories above their files, so each would wake for all that other tests do in the usual temporary directory.
func quietDir(t testing.TB) string {
	dir, err := os.MkdirTemp("/dev/shm", "muster-machines")
	if err != nil {
		return t.TempDir()
	}

	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

// enroll starts more machines, and waits until they are in sync.
func (m *machineSet) enroll(environment string, hosts ...string) {
	m.t.Helper()
	m.enrollWith(`{"uses": 0, "applications": ["web"]}`, environment, hosts...)
}

// enrollWith is enroll with the request for the token.
func (m *machineSet) enrollWith(request, environment string, hosts ...string) {
	m.t.Helper()
	token := decodeAs[struct{ Token, Line string }](m.t,
		m.Do("POST", "{O}/environments/"+environment+"/enrolltokens/", request))
	if m.driver == nil {
		bus := regexp.MustCompile(`amqps://[\w.:]+`).FindAllString(token.Line, -1)
		driver, err := simulate.New(simulate.Options{
			Dir:     m.dir,
			URLs:    bus,
			Log:     slog.New(slog.DiscardHandler),
			Version: "dev",
		})

		must(m.t, err)
		m.driver = driver
		m.t.Cleanup(driver.Close)
	}

	for i, host := range hosts {
		_, err := m.driver.Create(m.t.Context(), drivers.Call{Key: host}, drivers.Spec{Host: host, Token: token.Token})
		must(m.t, err)
		if started := i + 1; started%40 == 0 || started == len(hosts) {
			m.waitHosts("state:in-sync app:web env:"+environment, started)
		}
	}

	records, err := filepath.Glob(filepath.Join(m.dir, "*", "machine.json"))
	must(m.t, err)
	for _, record := range records {
		text, err := os.ReadFile(record)
		must(m.t, err)
		m.roots[decodeAs[struct{ Host string }](m.t, string(text)).Host] = filepath.Join(filepath.Dir(record), "root")
	}
}

func (m *machineSet) file(host string) string { return m.roots[host] + "/etc/nginx/site.conf" }

func (m *machineSet) read(host string) string {
	m.t.Helper()
	text, err := os.ReadFile(m.file(host))
	must(m.t, err)
	return string(text)
}

// edit changes line 8 of the managed file, as a person on the machine would.
func (m *machineSet) edit(hosts ...string) {
	m.t.Helper()
	for _, host := range hosts {
		must(m.t, os.WriteFile(m.file(host), []byte(strings.Replace(m.read(host), " 8m;", " 512m;", 1)), 0o644))
	}
}

// block puts a directory with content in the place of the managed file, so that writing it fails until unblock.
func (m *machineSet) block(hosts ...string) {
	m.t.Helper()
	m.unblock(hosts...)
	for _, host := range hosts {
		must(m.t, os.MkdirAll(m.file(host)+"/kept", 0o755))
	}
}

func (m *machineSet) unblock(hosts ...string) {
	m.t.Helper()
	for _, host := range hosts {
		must(m.t, os.RemoveAll(m.file(host)))
	}
}

func (m *machineSet) power(action drivers.Action, hosts ...string) {
	m.t.Helper()
	for _, host := range hosts {
		must(m.t, m.driver.Power(m.t.Context(), drivers.Call{Key: host}, action))
	}
}

// waitHosts waits until a query matches a number of hosts.
func (s *Server) waitHosts(query string, want int) {
	s.t.Helper()
	s.WaitFor("{O}/hosts/?limit=1&q="+url.QueryEscape(query), fmt.Sprintf(`"total":%d,`, want))
}

// lastChanges returns the number of each host's newest change.
func (s *Server) lastChanges() map[string]int {
	s.t.Helper()
	type row struct {
		Name       string
		LastChange struct{ OrderNum int }
	}

	numbers := map[string]int{}
	for _, host := range decodeAs[struct{ Items []row }](s.t, s.Do("GET", "{O}/hosts/?limit=1000", nil)).Items {
		numbers[host.Name] = host.LastChange.OrderNum
	}

	return numbers
}

func numberedHosts(role string, n int) (names []string) {
	for i := range n {
		names = append(names, fmt.Sprintf("%s-%04d.%s", role, i+1, []string{"ams", "fra"}[i%2]))
	}

	return names
}

func decodeAs[T any](t testing.TB, text string) (value T) {
	t.Helper()
	must(t, json.Unmarshal([]byte(text), &value))
	return value
}

// waitText waits until the elements that a selector finds have exactly this text, joined by "|".
func waitText(p *Page, selector, want string) {
	p.t.Helper()
	p.Wait(call(
		`((selector, want) => [...document.querySelectorAll(selector)].map((e) => e.innerText.replace(/\s+/g, " ").trim()).join("|") === want)`, selector, want))
}

// waitFocus waits until the focused element matches a selector and contains a string.
func waitFocus(p *Page, selector, text string) {
	p.t.Helper()
	p.Wait(call("document.activeElement.matches", selector) + " && " +
		call("document.activeElement.innerText.includes", text))
}
