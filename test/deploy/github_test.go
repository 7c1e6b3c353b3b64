//go:build lab

package deploy_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/lab/guest"
	"github.com/muster-hq/muster/test/site"
)

// The steps of the workflow in examples/github-actions run with Git, gh, a node and simulated hosts.
func TestExampleWorkflowPlansAppliesAndPromotesOnFakeGitHub(t *testing.T) {
	t.Parallel()
	r := newActionsRig(t)

	r.pullRequest("cp -r " + r.source + "/test/machine/testdata/staged/. .; " +
		"install -D " + r.source + "/examples/github-actions/site.yml .github/workflows/site.yml")
	r.merge()
	r.promote()
	r.expectReleases("1.0", "1.0")

	r.pullRequest(`sed -i 's/release: "1.0"/release: "2.0"/' muster.yaml`)
	r.expectReleases("1.0", "1.0")
	r.github.comment("stranger", "To do exactly this or nothing: --plan 0123456789abcdef0123456789abcdef")
	r.merge()
	r.expectReleases("2.0", "1.0")
	r.promote()
	r.expectReleases("2.0", "2.0")

	// A commit that changes nothing in the site must not fail.
	r.pullRequest("echo 'The shop' >README.md")
	r.merge()

	// The main branch has something that the reviewers didn't see.
	r.pullRequest(`sed -i 's/release: "2.0"/release: "3.0"/' muster.yaml`)
	r.sh(`cd repository; sed -i 's/release: "3.0"/release: "4.0"/' muster.yaml; git commit -qam Unreviewed`)
	r.squash()
	r.expectFailure("push", "nothing was done")

	r.github.openPullRequest(0)
	r.sh(`cd repository; sed -i 's/release: "4.0"/release: "5.0"/' muster.yaml; git commit -qam 'Direct push'`)
	r.expectFailure("push", "has no pull request")
	r.expectReleases("2.0", "2.0")

	// A pull request can edit the workflow, but its key can't deploy.
	r.propose(`sed -i 's/muster validate.*/muster apply --yes/' .github/workflows/site.yml`)
	r.expectFailure("pull_request", "approval")
	r.expectReleases("2.0", "2.0")
}

// actionsRig is a node with a web server and a database in Staging and in Prod, and a Git repository whose workflow the
// rig runs as GitHub Actions would.
type actionsRig struct {
	t            *testing.T
	dir          string
	source       string // the root of Muster's repository
	site         *site.Site
	github       *fakeGitHub
	env          []string // of all scripts
	planKey      string
	applyKey     string
	pullRequests int
	revision     string // the input of a manual run
}

func newActionsRig(t *testing.T) *actionsRig {
	if _, err := exec.LookPath("gh"); err != nil {
		guest.Skip(t, "gh is not installed: run scripts/setup-lab gh")
	}

	bin := testenv.Programs(t)
	r := &actionsRig{t: t, dir: t.TempDir(), github: &fakeGitHub{}}
	r.env = []string{"PATH=" + bin + ":" + os.Getenv("PATH"), "HOME=" + r.dir, "CI=true"}

	var err error
	r.source, err = filepath.Abs("../..")
	r.must(err)
	r.site, err = site.StartChecked(t, site.Config{Bin: bin, Dir: t.TempDir(), Nodes: 1})
	r.must(err)
	t.Cleanup(func() { _ = r.site.Stop() })

	r.sh(`gh config set http_unix_socket ` + r.github.listen(t) + `
		git config --global user.name Anna; git config --global user.email anna@example.com
		git init -q -b main repository; git -C repository commit -q --allow-empty -m Start
		muster org create acme; muster env create Staging; muster env create Prod`)
	r.planKey = r.sh("muster api-key create ci-plan --group authors -o jsonpath={.token}")
	r.applyKey = r.sh("muster api-key create ci-apply --group deployers -o jsonpath={.token}")
	for _, env := range []string{"Staging", "Prod"} {
		r.enroll(env, "db")
		r.enroll(env, "web")
	}

	return r
}

func (r *actionsRig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

// sh runs a script as the administrator, and returns its standard output.
func (r *actionsRig) sh(script string) string {
	r.t.Helper()
	cmd := exec.CommandContext(r.t.Context(), "bash", "-e", "-o", "pipefail", "-c", script)
	cmd.Dir = r.dir
	cmd.Env = slices.Concat(r.env, []string{
		"MUSTER_SERVER=" + r.site.Nodes[0].API(), "MUSTER_ORG=acme",
		"MUSTER_USER=admin", "MUSTER_PASSWORD_FILE=" + r.site.AdminPasswordFile(),
	})

	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		r.t.Fatalf("%s: %v\n%s%s", script, err, out, &stderr)
	}

	return strings.TrimSpace(string(out))
}

// enroll enrolls a simulated host, whose name is like staging-web.
func (r *actionsRig) enroll(env, role string) {
	host := strings.ToLower(env) + "-" + role
	r.sh("umask 077; muster token create --token-only --env " + env + " --label role=" + role + " >" + host + ".token")
	_, err := r.site.StartAgent(site.AgentConfig{
		Host:      host,
		TokenFile: filepath.Join(r.dir, host+".token"),
		Root:      filepath.Join(r.dir, host),
		Args:      []string{"--simulate"},
	})
	r.must(err)

	poll.Until(r.t, "the enrollment of "+host, func() bool {
		return strings.Contains(r.sh("muster host list state:in-sync -o name"), host)
	})
}

func (r *actionsRig) expectReleases(staging, prod string) {
	r.t.Helper()
	want := "shop on staging-web " + staging + "\nshop on prod-web " + prod
	if got := r.sh("cat {staging,prod}-web/srv/shop/index.html"); got != want {
		r.t.Fatalf("the pages are %q, want %q", got, want)
	}
}

// propose commits what a script changes to a new branch, and opens a pull request.
func (r *actionsRig) propose(script string) {
	r.t.Helper()
	r.sh("cd repository; git switch -qC proposal main; " + script + "; git add .; git commit -qm Proposal")
	r.pullRequests++
	r.github.openPullRequest(r.pullRequests)
}

// pullRequest is like propose, and also runs the workflow.
func (r *actionsRig) pullRequest(script string) {
	r.t.Helper()
	r.propose(script)
	r.must(r.trigger("pull_request"))
}

// squash merges the pull request, so that the main branch has another commit than the one that was planned.
func (r *actionsRig) squash() {
	r.t.Helper()
	r.sh("cd repository; git switch -q main; git merge -q --squash proposal; git commit -qm Merged")
}

// merge is like squash, and also runs the workflow.
func (r *actionsRig) merge() {
	r.t.Helper()
	r.squash()
	r.must(r.trigger("push"))
}

// promote runs the workflow manually for the newest revision.
func (r *actionsRig) promote() {
	r.t.Helper()
	r.revision = r.sh("muster revision list --limit 1 -o name")
	r.must(r.trigger("workflow_dispatch"))
}

func (r *actionsRig) expectFailure(event, message string) {
	r.t.Helper()
	if err := r.trigger(event); err == nil || !strings.Contains(err.Error(), message) {
		r.t.Fatalf("the workflow for %s returned %v, want a failure with %q", event, err, message)
	}
}

// actionsJob is the part of a job's syntax that the rig understands.
type actionsJob struct {
	If          string
	Environment string
	Env         map[string]string
	Steps       []struct {
		If, Run string
		Env     map[string]string
	}
}

// trigger runs the workflow of the repository's current commit. It returns the output of a step that fails.
func (r *actionsRig) trigger(event string) error {
	var workflow struct {
		On   map[string]any
		Jobs map[string]actionsJob
	}
	r.must(yaml.Unmarshal([]byte(r.sh("cat repository/.github/workflows/site.yml")), &workflow))
	if _, ok := workflow.On[event]; !ok {
		r.t.Fatalf("the workflow doesn't run on %s", event)
	}

	for _, job := range workflow.Jobs {
		if r.holds(job.If, event) {
			return r.runJob(job, event)
		}
	}

	r.t.Fatalf("no job runs on %s", event)
	return nil
}

// holds evaluates the condition of a job or a step.
func (r *actionsRig) holds(condition, event string) bool {
	if condition == "" {
		return true
	}

	m := regexp.MustCompile(`^github\.event_name (==|!=) '(\w+)'$`).FindStringSubmatch(condition)
	if m == nil {
		r.t.Fatalf("the test can't evaluate the condition %q", condition)
	}

	return (m[1] == "==") == (m[2] == event)
}

// runJob runs a job's scripts in a new checkout. It skips the actions and the installation of muster, which need the
// internet.
func (r *actionsRig) runJob(job actionsJob, event string) error {
	sha := r.sh(`rm -rf checkout; git clone -q repository checkout; cd checkout
		git remote set-url origin https://github.com/acme/shop; git rev-parse HEAD`)
	runner := []string{"RUNNER_TEMP=" + r.t.TempDir(), "GITHUB_REPOSITORY=acme/shop", "GITHUB_SHA=" + sha}

	values := []string{
		"${{ github.token }}", "only-for-this-test",
		"${{ github.event.number }}", fmt.Sprint(r.pullRequests),
		"${{ inputs.revision }}", r.revision,
		"${{ secrets.MUSTER_PLAN_KEY }}", r.planKey,
		"https://muster.example.org", r.site.Nodes[0].API(),
	}

	// Only the main branch may use this environment.
	if job.Environment == "production" && event != "pull_request" {
		values = append(values, "${{ secrets.MUSTER_APPLY_KEY }}", r.applyKey)
	}

	expand := strings.NewReplacer(values...).Replace
	for i, step := range job.Steps {
		if step.Run == "" || strings.HasPrefix(step.Run, "go install ") || !r.holds(step.If, event) {
			continue
		}

		// GitHub's default shell doesn't set pipefail.
		cmd := exec.CommandContext(r.t.Context(), "bash", "-e", "-c", expand(step.Run))
		cmd.Dir = filepath.Join(r.dir, "checkout")
		cmd.Env = slices.Concat(r.env, runner)
		for _, variables := range []map[string]string{job.Env, step.Env} {
			for _, name := range slices.Sorted(maps.Keys(variables)) {
				cmd.Env = append(cmd.Env, name+"="+expand(variables[name]))
			}
		}

		out, err := cmd.CombinedOutput()
		if err != nil {
			return fmt.Errorf("step %d: %w\n%s", i+1, err, out) // without the script, which contains its messages
		}
	}

	return nil
}

// fakeGitHub is the part of GitHub's API that gh uses to find a commit's pull request, and to read and add comments.
type fakeGitHub struct {
	mu       sync.Mutex
	number   int // of the pull request that all commits belong to, or 0 if there is none
	comments []any
}

// listen serves the API on a Unix socket, and returns its path.
func (g *fakeGitHub) listen(t *testing.T) string {
	dir, err := os.MkdirTemp("", "github") // the path of t.TempDir is too long for sockets
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	listener, err := net.Listen("unix", dir+"/socket")
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { _ = listener.Close() })
	routes := http.NewServeMux()
	routes.HandleFunc("GET /repos/acme/shop/commits/{sha}/pulls", g.listPullRequests)
	routes.HandleFunc("POST /graphql", g.query)
	go func() { _ = http.Serve(listener, routes) }()
	return dir + "/socket"
}

func (g *fakeGitHub) openPullRequest(number int) {
	g.mu.Lock()
	defer g.mu.Unlock()

	g.number = number
	g.comments = nil
}

func (g *fakeGitHub) comment(author, body string) {
	g.mu.Lock()
	defer g.mu.Unlock()

	g.comments = append(g.comments, map[string]any{"author": map[string]string{"login": author}, "body": body})
}

func (g *fakeGitHub) listPullRequests(w http.ResponseWriter, _ *http.Request) {
	g.mu.Lock()
	defer g.mu.Unlock()

	pullRequests := []any{}
	if g.number != 0 {
		pullRequests = append(pullRequests, map[string]int{"number": g.number})
	}

	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(pullRequests)
}

func (g *fakeGitHub) query(w http.ResponseWriter, req *http.Request) {
	var request struct {
		Query     string
		Variables struct {
			Number int `json:"pr_number"`
			Input  struct{ Body string }
		}
	}
	if err := json.NewDecoder(req.Body).Decode(&request); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}

	w.Header().Set("Content-Type", "application/json")
	if strings.Contains(request.Query, "addComment") {
		g.comment("github-actions", request.Variables.Input.Body)
		_, _ = fmt.Fprint(w, `{"data": {"addComment": {"commentEdge": {"node": {"url": "https://example.org"}}}}}`)
		return
	}

	g.mu.Lock()
	defer g.mu.Unlock()

	if g.number == 0 || request.Variables.Number != g.number {
		http.NotFound(w, req)
		return
	}

	comments, _ := json.Marshal(g.comments) // they contain only strings
	_, _ = fmt.Fprintf(w, `{"data": {"repository": {"pullRequest": {"id": "1", "number": %d, "comments": {"nodes": %s}}}}}`,
		g.number, comments)
}
