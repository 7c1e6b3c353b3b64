package convergence

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/time/rate"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/test/site"
)

// workstation is the computer of the person who manages a site. It keeps a transcript of what they do.
type workstation struct {
	t          *testing.T
	bin        string
	cluster    *site.Site
	api        *client.Client
	home       string
	checkout   string
	transcript strings.Builder
}

func newWorkstation(t *testing.T, bin string, cluster *site.Site) *workstation {
	api, err := cluster.Client(0)
	w := &workstation{t: t, bin: bin, cluster: cluster, api: api, home: t.TempDir(), checkout: t.TempDir()}
	w.must(err)
	t.Cleanup(func() {
		if t.Failed() || *showsHistories {
			// The applications share their settings on purpose.
			noise := regexp.MustCompile(`warning: .* both declare .*\n`)
			t.Logf("the history:\n%s", noise.ReplaceAllString(w.transcript.String(), ""))
		}
	})

	return w
}

func (w *workstation) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *workstation) notef(format string, args ...any) {
	fmt.Fprintf(&w.transcript, format+"\n", args...)
}

// waitFor polls the server until a condition holds. It asks rarely, because many histories share the processors.
func (w *workstation) waitFor(what string, cond func(context.Context) (bool, error)) {
	w.t.Helper()
	limiter := rate.NewLimiter(rate.Every(300*time.Millisecond), 1)
	w.must(poll.Wait(w.t.Context(), what, poll.Timeout, func(ctx context.Context) (bool, error) {
		if limiter.Allow() {
			return cond(ctx)
		}

		return false, nil
	}))
}

// run runs a program in the checkout, and returns its output and exit status.
func (w *workstation) run(env []string, program string, args ...string) (string, int) {
	cmd := exec.CommandContext(w.t.Context(), program, args...)
	cmd.Dir = w.checkout
	cmd.Env = slices.Concat(env, []string{"HOME=" + w.home, "PATH=" + os.Getenv("PATH"), "GIT_CONFIG_NOSYSTEM=1"})
	cmd.Env = append(cmd.Env, "GOGC=400") // a history runs so many short commands that collecting their garbage adds up
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState == nil {
		w.t.Fatal(err)
	}

	fmt.Fprintf(&w.transcript, "$ %s %s\n%s", filepath.Base(program), strings.Join(args, " "), out)
	if err != nil {
		w.notef("[%v]", err)
	}

	return string(out), cmd.ProcessState.ExitCode()
}

func (w *workstation) git(args ...string) string {
	out, status := w.run(nil, "git", args...)
	if status != 0 {
		w.t.Fatalf("git %s exited with status %d", args[0], status)
	}

	return out
}

func (w *workstation) createRepository() {
	identity := "[user]\nname = Alice\nemail = alice@example.org\n[maintenance]\nauto = false\n"
	w.must(os.WriteFile(filepath.Join(w.home, ".gitconfig"), []byte(identity), 0o600))
	w.git("init", "--quiet", "--initial-branch=main", "--template=")
}

// organization is a tenant with a machine for each host of the site.
type organization struct {
	*workstation
	name     string
	machines []*machine

	isSimulated bool // its agents run no scripts, and only record packages, services and accounts
}

// machine is a directory with an agent.
type machine struct {
	id, env, name string
	dir           string
	agent         *site.Process
}

func (m *machine) path(name string) string { return filepath.Join(m.dir, "root", name) }

// newOrganization applies and promotes the checkout in a new organization, and enrolls new machines.
func (w *workstation) newOrganization(name string, hostIDs []string) *organization {
	w.notef("\n# Create the organization %s", name)
	o := &organization{workstation: w, name: name}
	_, err := w.api.CreateOrganization(w.t.Context(), model.Organization{Name: name})
	w.must(err)
	o.mustRun("apply", "--yes")
	o.mustRun("promote", prod, "--yes")

	for _, id := range hostIDs {
		m := &machine{id: id, env: path.Dir(id), name: path.Base(id)}
		token, err := w.api.CreateEnrollToken(w.t.Context(), name, m.env, spec.EnrollTokenRequest{Host: m.name})
		w.must(err)
		o.install(m, token.Token)
		o.machines = append(o.machines, m)
	}

	o.settle()
	return o
}

// install gives a machine an empty disk, and starts its agent.
func (o *organization) install(m *machine, token string) {
	m.dir = o.t.TempDir()
	tokenFile := filepath.Join(m.dir, "token")
	o.must(os.MkdirAll(m.path("run"), 0o755))
	o.must(os.WriteFile(tokenFile, []byte(token), 0o600))

	argv := []string{
		filepath.Join(o.bin, "muster-agent"), "run", "--name", m.name, "--token-file", tokenFile,
		"--root", m.path(""), "--state", filepath.Join(m.dir, "state"),
	}
	for _, node := range o.cluster.Nodes {
		argv = append(argv, "--bus", node.BusURL())
	}

	if o.isSimulated {
		argv = append(argv, "--simulate")
	}

	m.agent = site.NewProcess(m.name, filepath.Join(m.dir, "log"), argv...)
	o.must(m.agent.Start())
	o.t.Cleanup(m.agent.Kill)
}

func (o *organization) machinesIn(env string) []*machine {
	return slices.DeleteFunc(slices.Clone(o.machines), func(m *machine) bool { return m.env != env })
}

// muster runs the command line, and returns its output and exit status.
func (o *organization) muster(args ...string) (string, int) {
	return o.musterAs([]string{"MUSTER_USER=admin", "MUSTER_PASSWORD_FILE=" + o.cluster.AdminPasswordFile()}, args...)
}

// musterAs is like muster, with the environment variables of another login.
func (o *organization) musterAs(login []string, args ...string) (string, int) {
	return o.run(slices.Concat(login, []string{
		"MUSTER_SERVER=" + o.cluster.Nodes[0].API(), "MUSTER_ORG=" + o.name,
		"GOGC=off", "GOMAXPROCS=1", // a command is too short to gain from either
		"API_KEY=key-of-the-payment-service", // for testdata/shop
	}), filepath.Join(o.bin, "muster"), args...)
}

func (o *organization) mustRun(args ...string) {
	o.t.Helper()
	if _, status := o.muster(args...); status != 0 {
		o.t.Fatalf("muster %s exited with status %d", strings.Join(args, " "), status)
	}
}

// settle waits until the server knows which agents are running, and none of them has work. While a host is offline,
// others may have to wait for it, so they can have work left.
func (o *organization) settle() {
	o.t.Helper()
	areAllUp := !slices.ContainsFunc(o.machines, func(m *machine) bool { return !m.agent.Running() })
	o.waitFor("the hosts to settle", func(ctx context.Context) (bool, error) {
		hosts, err := o.api.SelectHosts(ctx, o.name)
		if err != nil {
			return false, err
		}

		for _, host := range hosts.Items {
			m := o.machines[slices.IndexFunc(o.machines, func(m *machine) bool { return m.name == host.Name })]
			isOnline := host.Agent == "online"
			if isOnline != m.agent.Running() || (areAllUp && host.Status == model.StatusUpdating) {
				return false, fmt.Errorf("%s is %s and %s: %s", m.id, host.Agent, host.Status, host.Reason)
			}
		}

		return len(hosts.Items) == len(o.machines), nil
	})
}

// rollouts returns the organization's rollouts, the newest first.
func (o *organization) rollouts() []model.Rollout {
	all, err := o.api.ListRollouts(o.t.Context(), o.name)
	o.must(err)
	return all
}

// listRevisions returns the organization's revisions, the newest first.
func (o *organization) listRevisions() []model.Revision {
	all, err := o.api.ListRevisions(o.t.Context(), o.name)
	o.must(err)
	return all
}

func (o *organization) lastRevision() model.Revision { return o.listRevisions()[0] }

func (o *organization) hasOpenApply() bool {
	return slices.ContainsFunc(o.listRevisions(), func(r model.Revision) bool {
		return r.State == model.RevisionOpen && r.Environment == ""
	})
}

func (o *organization) hasRunningRollout() bool {
	return slices.ContainsFunc(o.rollouts(), func(ro model.Rollout) bool { return ro.State == model.RolloutRunning })
}
