//go:build lab || load

package deploy_test

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/lab/guest"
	"github.com/muster-hq/muster/test/lab/sandbox"
	"github.com/muster-hq/muster/test/site"
)

const (
	composeRepository = "../.."
	composeLimit      = 5 * time.Minute
)

// composeRig is a Docker daemon in a sandbox, with a copy of the files in deploy.
type composeRig struct {
	t    *testing.T
	box  *sandbox.Sandbox
	path string // PATH of commands
	url  string // of the load balancer
	http *http.Client
}

// newComposeRig starts Docker. No registry is needed: the images of others are built from this machine's programs.
func newComposeRig(t *testing.T, images ...string) *composeRig {
	t.Helper()
	compose := testenv.Conda(t, "compose")
	for _, program := range []string{"dockerd", "haproxy", "busybox"} {
		if _, err := exec.LookPath(program); err != nil {
			guest.Skip(t, program+" is not installed (scripts/setup-lab installs it)")
		}
	}

	box := sandbox.New(t)
	r := &composeRig{
		t:    t,
		box:  box,
		path: testenv.Programs(t) + ":" + compose + ":/usr/sbin:/usr/bin",
		url:  "http://127.0.0.1:8000",
		http: &http.Client{Timeout: time.Minute, Transport: &http.Transport{DialContext: box.Dial}},
	}

	box.Start(t, "dockerd", "env", "PATH="+r.path, "dockerd", "--oom-score-adjust=0",
		"--default-ulimit", "nofile=20000:20000")
	repository, err := filepath.Abs(composeRepository)
	if err != nil {
		t.Fatal(err)
	}

	r.sh(`mkdir -p deploy/compose; from=` + repository + `
cp $from/Makefile .; cp -r $from/deploy/{haproxy,rabbitmq} deploy; cp $from/deploy/compose/{up,compose,*.yaml} deploy/compose
ln -s ` + sandbox.Image(t, repository, "1.0.0") + ` image.tar`)
	r.wait("Docker", "docker info")
	for _, name := range images {
		r.sh(repository + "/test/deploy/testdata/local-image " + name)
	}

	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()

		log, _ := r.try(ctx, "deploy/compose/compose logs") // the test may have removed the containers
		site.CheckPanics(t, log)
		if t.Failed() {
			out, _ := r.try(ctx, "deploy/compose/compose ps -a; deploy/compose/compose logs --tail 40")
			t.Logf("== the containers\n%s", out)
		}
	})

	return r
}

// try runs a script without the variables of the test, and returns its output.
func (r *composeRig) try(ctx context.Context, script string) (string, error) {
	cmd := r.box.Command(ctx, "bash", "-e", "-o", "pipefail", "-c", script)
	cmd.Env = []string{"PATH=" + r.path, "HOME=" + r.box.Dir}
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// sh runs a script that must succeed.
func (r *composeRig) sh(script string) string {
	r.t.Helper()
	start := time.Now()
	out, err := r.try(r.t.Context(), script)
	if err != nil {
		r.t.Fatalf("%s: %v\n%s", script, err, out)
	}

	r.t.Logf("%5.1f s  %.70s", time.Since(start).Seconds(), strings.ReplaceAll(script, "\n", "; "))
	return out
}

// wait waits until a script succeeds.
func (r *composeRig) wait(what, script string) {
	r.t.Helper()
	r.until(what, func(ctx context.Context) error {
		if out, err := r.try(ctx, script); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}

		return nil
	})
}

// until waits until do succeeds.
func (r *composeRig) until(what string, do func(context.Context) error) {
	r.t.Helper()
	if err := poll.Wait(r.t.Context(), what, composeLimit,
		func(ctx context.Context) (bool, error) { return true, do(ctx) }); err != nil {
		r.t.Fatal(err)
	}
}

// up starts the cluster with some variables, and signs in with the command that is printed.
func (r *composeRig) up(variables string) {
	r.t.Helper()
	out := r.sh(variables + " deploy/compose/up image.tar")
	login := regexp.MustCompile(`(?m)^  muster login .*$`).FindString(out)
	if login == "" || strings.Contains(out, r.password()) {
		r.t.Fatalf("the output lacks the command to sign in, or has the password:\n%s", out)
	}

	r.wait("the login", login)
}

func (r *composeRig) password() string {
	r.t.Helper()
	text, err := os.ReadFile(filepath.Join(r.box.Dir, "deploy/compose/secrets/admin-password"))
	if err != nil {
		r.t.Fatal(err)
	}

	return strings.TrimSpace(string(text))
}

// client returns a client of the administrator that repeats writes for some time.
func (r *composeRig) client(retryFor time.Duration) *client.Client {
	r.t.Helper()
	c, err := client.New(client.Config{
		URL:      r.url + "/api",
		User:     "admin",
		Password: r.password(),
		HTTP:     r.http,
		RetryFor: retryFor,
	})
	if err != nil {
		r.t.Fatal(err)
	}

	return c
}

// request waits until the load balancer responds with a status below 500, and returns it with the body.
func (r *composeRig) request(method, path string) (status int, body []byte) {
	r.t.Helper()
	r.until(method+" "+path, func(ctx context.Context) error {
		req, err := http.NewRequestWithContext(ctx, method, r.url+path, nil)
		if err != nil {
			return err
		}

		resp, err := r.http.Do(req)
		if err != nil {
			return err
		}

		defer resp.Body.Close()

		status = resp.StatusCode
		if status >= 500 {
			return fmt.Errorf("status %d", status)
		}

		body, err = io.ReadAll(resp.Body)
		return err
	})

	return status, body
}

// enroll enrolls the host web1 with what the install line names: the agent that the image serves, the bus and the
// token. It does not run the line, which would install a package on this machine.
func (r *composeRig) enroll(variables ...string) {
	r.t.Helper()
	r.sh("muster org create acme; muster env create Prod --org acme")
	c := r.client(composeLimit)
	var token spec.EnrollToken
	r.until("a token", func(ctx context.Context) (err error) {
		token, err = c.CreateEnrollToken(ctx, "acme", "Prod", spec.EnrollTokenRequest{})
		return err
	})

	name := "muster-agent-linux-" + runtime.GOARCH
	_, script := r.request(http.MethodGet, "/agent/install.sh")
	if !strings.Contains(token.Line, fmt.Sprintf("%x", sha256.Sum256(script))) {
		r.t.Errorf("the line does not have the checksum of the script; its warnings are %q", token.Warnings)
	}

	var program []byte
	for _, file := range []string{name + ".deb", name + ".rpm", name} {
		_, program = r.request(http.MethodGet, "/agent/"+file)
		if !strings.Contains(string(script), fmt.Sprintf("%x  %s\n", sha256.Sum256(program), file)) {
			r.t.Fatalf("the script does not have the checksum of %s", file)
		}
	}

	for file, content := range map[string][]byte{"agent": program, "token": []byte(token.Token)} {
		if err := os.WriteFile(filepath.Join(r.box.Dir, file+".new"), content, 0o600); err != nil {
			r.t.Fatal(err)
		}
	}

	// A file that this process has written may still be open in a child.
	r.sh("install agent.new agent; mv token.new token")
	_, bus, _ := strings.Cut(token.Line, " --bus ")
	run := " ./agent run --name web1 --token-file token --state $PWD/state --root $PWD/root --bus " +
		strings.TrimSuffix(bus, ")")
	r.box.Start(r.t, "agent", "sh", "-c", strings.Join(variables, " ")+run)
	r.until("the host", func(ctx context.Context) error {
		host, err := c.GetHost(ctx, "acme", "Prod", "web1")
		if err == nil && host.State != model.HostReady {
			err = fmt.Errorf("its state is %s", host.State)
		}

		return err
	})

	r.askAgent()
}

// askAgent waits until the agent responds to a request.
func (r *composeRig) askAgent() {
	r.t.Helper()
	r.wait("a response of the agent",
		"muster inventory run facts -n web1 --org acme --env Prod --full --timeout 30s --wait-offline | grep "+
			"'kernelName: linux'")
}

// useHost applies a site to the enrolled host, and opens a session there.
func (r *composeRig) useHost() {
	r.t.Helper()
	r.sh("root=root" + applySiteScript)
	r.sh("muster ssh root@Prod/web1 --org acme -- 'echo $((6 * 7))' | grep -x 42")
}
