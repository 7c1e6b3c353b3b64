//go:build lab

package web

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"mime/multipart"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/test/lab/farm"
	"github.com/muster-hq/muster/test/lab/production"
	"github.com/muster-hq/muster/test/site"
)

// Server is an installation, as one user of one test sees it. In paths of the API, {O} is the organization and {E} its
// environment Production. In paths of pages, {O} is /o/ and the organization.
type Server struct {
	URL            string // without /api
	User, Password string
	Org            string
	Dir            string // data of muster dev; simulated machines are below machines

	t     testing.TB
	lab   *Lab
	async bool // lets the server store requests that a gate holds back

	adminPassword string // of the cluster administrator

	http        *http.Client // nil for a server without HTTPS
	certificate string       // file with the certificate of a server with HTTPS

	process *site.Process // of muster dev, or nil
}

// Organization creates an organization with the environment Production on a server that simulates machines. That is
// the shared server, or with MUSTER_WEB_BALANCER the test's own cluster.
func (l *Lab) Organization(t testing.TB, name string) *Server {
	t.Helper()
	if os.Getenv("MUSTER_WEB_BALANCER") == "" {
		return l.DevOrganization(t, name)
	}

	s := *l.farmOf(t)
	s.CreateOrganization(name)
	return &s
}

// DevOrganization is like Organization, but always uses the shared server, which is muster dev.
func (l *Lab) DevOrganization(t testing.TB, name string) *Server {
	t.Helper()
	bin := l.Bin(t)
	l.startShared.Do(func() { l.shared, l.stopServer, l.sharedErr = l.startDev(bin) })
	must(t, l.sharedErr)
	s := *l.shared
	t.Cleanup(func() { s.process.CheckPanics(t) })
	s.t = t
	s.CreateOrganization(name)
	return &s
}

// farmOf returns a test's own three nodes behind HAProxy, and starts them the first time. They simulate machines like
// muster dev.
func (l *Lab) farmOf(t testing.TB) *Server {
	t.Helper()
	if started, ok := l.farms.Load(t); ok {
		return started.(*Server)
	}

	l.Bin(t) // skips the test without a browser
	bin, err := l.farmServer()
	must(t, err)

	dir := t.TempDir()
	s := l.Behind(t, farm.StartCluster(t, bin, filepath.Join(dir, "machines"), "--agent-packages", dir))
	s.Dir = dir
	l.farms.Store(t, s)
	return s
}

// buildFarmServer builds the program for farmOf in a directory that Close removes.
func (l *Lab) buildFarmServer() (string, error) {
	dir, err := os.MkdirTemp("", "muster-web")
	if err != nil {
		return "", err
	}

	l.removeFarmServer = func() { os.RemoveAll(dir) }
	return dir, farm.BuildServer(context.Background(), dir)
}

// Behind returns the server of a cluster that is exposed on the loopback interface, as its administrator sees it.
func (l *Lab) Behind(t testing.TB, cluster *production.Cluster) *Server {
	t.Helper()
	s := &Server{URL: cluster.URL, User: "admin", t: t, lab: l, http: cluster.HTTP, certificate: cluster.CertificateFile}
	must(t, s.readPassword(cluster.Site.AdminPasswordFile()))
	return s
}

// client returns an HTTP client that trusts the server.
func (s *Server) client() *http.Client { return cmp.Or(s.http, http.DefaultClient) }

// Dev starts muster dev --simulate for this test alone. It has the organization Dev with the environment Default.
func (l *Lab) Dev(t testing.TB, args ...string) *Server {
	t.Helper()
	s, stop, err := l.startDev(l.Bin(t), args...)
	t.Cleanup(stop)
	must(t, err)
	t.Cleanup(func() { s.process.CheckPanics(t) })
	s.t = t
	return s
}

// Site starts nodes as processes for this test alone. The server is the first node, and has no organization.
func (l *Lab) Site(t testing.TB, cfg site.Config) (*Server, *site.Site) {
	t.Helper()
	cfg.Bin = l.Bin(t)
	cfg.Dir = cmp.Or(cfg.Dir, t.TempDir())
	nodes, err := site.StartChecked(t, cfg)
	must(t, err)
	t.Cleanup(func() { _ = nodes.Stop() }) // tests kill nodes
	s := &Server{URL: "http://" + nodes.Nodes[0].HTTP, User: "admin", t: t, lab: l}
	must(t, s.readPassword(nodes.AdminPasswordFile()))
	return s, nodes
}

// startDev starts muster dev --simulate in a temporary directory, and waits until it has written its address to
// dev.json. The caller must call stop, even after an error.
func (l *Lab) startDev(bin string, args ...string) (s *Server, stop func(), err error) {
	dir, err := os.MkdirTemp("", "muster-web")
	if err != nil {
		return nil, func() {}, err
	}

	s = &Server{User: "admin", Org: "Dev", Dir: filepath.Join(dir, "data"), lab: l}
	argv := append([]string{
		filepath.Join(bin, "muster"), "dev", "--simulate", "--http", "127.0.0.1:0", "--data", s.Dir, "--agent-packages", dir,
	}, args...)
	process := site.NewProcess("dev", filepath.Join(dir, "log"), argv...)
	s.process = process
	stop = func() {
		process.Kill()
		os.RemoveAll(dir)
	}

	if err := process.Start(); err != nil {
		return nil, stop, err
	}

	var info struct {
		API   string
		Admin map[string]string
	}

	err = poll.Wait(context.Background(), "muster dev", 2*time.Minute, func(context.Context) (bool, error) {
		if !process.Running() {
			return false, poll.Permanent(fmt.Errorf("it has ended: %s", process.Tail()))
		}

		text, err := os.ReadFile(filepath.Join(s.Dir, "dev.json"))
		return err == nil && json.Unmarshal(text, &info) == nil, nil
	})
	if err != nil {
		return nil, stop, err
	}

	s.URL = strings.TrimSuffix(info.API, "/api")
	return s, stop, s.readPassword(info.Admin["password_file"])
}

func (s *Server) readPassword(file string) error {
	password, err := os.ReadFile(file)
	s.Password = strings.TrimSpace(string(password))
	s.adminPassword = s.Password
	return err
}

// CreateOrganization creates an organization with the environment Production, and uses it from now on.
func (s *Server) CreateOrganization(name string) {
	s.t.Helper()
	s.Org = name
	s.Do("POST", "/organizations/", map[string]string{"name": name})
	s.Do("POST", "{O}/environments/", `{"name": "Production"}`)
}

// NewUser creates a user as the only member of a group, like {O}/groups/readonly, and returns the server as that user
// sees it.
func (s *Server) NewUser(name, group string) *Server {
	s.t.Helper()
	user := *s
	user.User = name
	user.Password = name + "-password"
	s.Do("POST", "/users/", map[string]string{"username": name, "password": user.Password})
	s.Do("PUT", group, map[string]any{"users": []map[string]string{{"username": name}}})
	return &user
}

// Try calls the API and returns the response. A string body is sent as it is, and any other body as JSON.
func (s *Server) Try(method, path string, body any) (status int, answer string) {
	s.t.Helper()
	text, isText := body.(string)
	if !isText && body != nil {
		encoded, err := json.Marshal(body)
		must(s.t, err)
		text = string(encoded)
	}

	return s.send(method, path, "application/json", strings.NewReader(text))
}

// Do is like Try, but the call must succeed.
func (s *Server) Do(method, path string, body any) string {
	s.t.Helper()
	status, answer := s.Try(method, path, body)
	if status >= 300 {
		s.t.Fatalf("%s %s: %d %s", method, path, status, answer)
	}

	return answer
}

// RequestApproval is like Do for a change that requires approval. It returns the ID of the stored request.
func (s *Server) RequestApproval(method, path string, body any) string {
	s.t.Helper()
	client := *s
	client.async = true

	var request struct{ ID string }
	must(s.t, json.Unmarshal([]byte(client.Do(method, path, body)), &request))
	return request.ID
}

// Upload sets the content of a file, at a path like {O}/applications/a/files/f/content.
func (s *Server) Upload(path, content string) {
	s.t.Helper()
	var body bytes.Buffer
	form := multipart.NewWriter(&body)
	part, err := form.CreateFormFile("file", "file")
	must(s.t, err)
	fmt.Fprint(part, content)
	must(s.t, form.Close())
	if status, answer := s.send("POST", path, form.FormDataContentType(), &body); status >= 300 {
		s.t.Fatalf("upload %s: %d %s", path, status, answer)
	}
}

// WaitFor waits until the response to a GET contains a string.
func (s *Server) WaitFor(path, text string) {
	s.t.Helper()
	poll.Until(s.t, text+" in "+path, func() bool {
		_, answer := s.Try("GET", path, nil)
		return strings.Contains(answer, text)
	})
}

func (s *Server) send(method, path, kind string, body io.Reader) (int, string) {
	s.t.Helper()
	org := "/organizations/" + url.PathEscape(s.Org)
	path = strings.NewReplacer("{O}", org, "{E}", org+"/environments/Production").Replace(path)
	req, err := http.NewRequest(method, s.URL+"/api"+path, body)
	must(s.t, err)
	req.SetBasicAuth(s.User, s.Password)
	req.Header.Set("Content-Type", kind)
	if s.async {
		req.Header.Set("Prefer", "respond-async")
	}

	res, err := s.client().Do(req)
	must(s.t, err)
	defer res.Body.Close()

	answer, err := io.ReadAll(res.Body)
	must(s.t, err)
	return res.StatusCode, string(answer)
}
