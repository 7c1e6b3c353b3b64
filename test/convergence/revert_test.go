package convergence

import (
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/atomicfile"
	"github.com/muster-hq/muster/internal/testenv"
)

// What became of a mistake before it was reverted.
const (
	refused     = "refused"
	ineffective = "accepted without an effect"
	applied     = "applied and reverted"
)

func TestRandomMistakesAreRefusedOrReverted(t *testing.T) {
	bin := testenv.Programs(t)
	cluster := startCluster(t, bin, 1)

	var mu sync.Mutex
	counts := map[string]int{}
	t.Cleanup(func() { t.Logf("mistakes: %v", counts) })

	for _, seed := range seeds() {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			p := newPipeline(newWorkstation(t, bin, cluster), fmt.Sprint("shop", seed))
			result := p.applyAndRevert(p.validMistake(rand.New(rand.NewPCG(seed, 0))))

			mu.Lock()
			defer mu.Unlock()
			counts[result]++
		})
	}
}

func TestKnownMistakesAreRefusedOrReverted(t *testing.T) {
	bin := testenv.Programs(t)
	cluster := startCluster(t, bin, 1)
	for i, c := range []struct{ title, file, old, now, want string }{
		{"Misspell a selector", "roles.yaml", "tier=web", "tier=wbe", refused},
		{"Empty a host list", "roles.yaml", "tier=web", "tier=web env:Staging", applied},
		{"Lose a generated secret", "muster.yaml", "      token: !generate 16\n", "", applied},
		{"Lose an application with a secret", "roles.yaml", "db:\n  hosts: data", "db:\n  hosts: -env:Prod data", applied},
		{"Merge two hosts", "hosts.yaml", "Spare/future:\n", "", applied},
		{"Label an enrolled host", "hosts.yaml", "Prod/p2:\n", "Prod/p2:\n  labels: {rack: other}\n", applied},
	} {
		t.Run(c.title, func(t *testing.T) {
			t.Parallel()
			p := newPipeline(newWorkstation(t, bin, cluster), fmt.Sprint("shop", i))
			m := mistake{title: c.title, file: c.file, content: strings.Replace(p.files[c.file], c.old, c.now, 1)}
			if got := p.applyAndRevert(m); got != c.want {
				t.Errorf("the mistake was %s, want it %s", got, c.want)
			}
		})
	}
}

// pipeline plays a CI job that applies and promotes every commit of the site in testdata/shop.
type pipeline struct {
	*organization

	key   string   // an API key in the group users
	files snapshot // the site without a mistake
}

func newPipeline(w *workstation, name string) *pipeline {
	p := &pipeline{organization: &organization{workstation: w, name: name, isSimulated: true}}
	_, err := p.api.CreateOrganization(p.t.Context(), model.Organization{Name: name})
	p.must(err)
	key, err := p.api.CreateApplicationKey(p.t.Context(), name,
		model.ApplicationKey{Name: "ci", Method: "TOKEN", Group: model.GroupUsers})
	p.must(err)
	p.key = key.Token

	// Some hosts exist before the site declares them, and have labels that it doesn't know.
	for _, env := range []string{staging, prod} {
		_, err := p.api.CreateEnvironment(p.t.Context(), name, model.Environment{Name: env})
		p.must(err)
	}

	p.enroll("Staging/s1", map[string]string{"tier": "web", "data": "primary"})
	p.enroll("Prod/p1", map[string]string{"tier": "web", "rack": "first"})
	p.enroll("Prod/p2", map[string]string{"data": "primary", "rack": "second"})
	p.settle()

	// The first apply also writes muster.lock.
	p.must(os.CopyFS(p.checkout, os.DirFS("testdata/shop")))
	p.createRepository()
	p.commitAll("Create the site")
	p.mustRun("apply", "--yes")
	p.commitAll("Lock the library")
	p.mustDeliver()
	p.files = p.readFiles(p.checkout)

	p.must(os.WriteFile(p.machines[2].path("var/lib/db/orders"), []byte("data that the site doesn't know"), 0o600))
	p.transcript.Reset()
	return p
}

func (p *pipeline) enroll(id string, labels map[string]string) {
	m := &machine{id: id, env: path.Dir(id), name: path.Base(id)}
	token, err := p.api.CreateEnrollToken(p.t.Context(), p.name, m.env, spec.EnrollTokenRequest{Labels: labels})
	p.must(err)
	p.install(m, token.Token)
	p.machines = append(p.machines, m)
}

func (p *pipeline) commitAll(subject string) {
	p.git("add", "--all")
	p.git("commit", "--quiet", "--message", subject)
}

// resetCheckout discards everything that isn't committed, like the start of a new job.
func (p *pipeline) resetCheckout() {
	p.git("reset", "--quiet", "--hard")
	p.git("clean", "--quiet", "--force", "-dx")
}

// deliver applies and promotes, and returns both exit statuses. Like a second timer, it promotes after a failure too.
func (p *pipeline) deliver() (applyStatus, promoteStatus int) {
	login := []string{"MUSTER_API_KEY=" + p.key}
	_, applyStatus = p.musterAs(login, "apply", "--yes", "--timeout", "2m")
	_, promoteStatus = p.musterAs(login, "promote", prod, "--yes", "--timeout", "2m")
	p.resetCheckout()
	return applyStatus, promoteStatus
}

func (p *pipeline) mustDeliver() {
	p.t.Helper()
	if applyStatus, promoteStatus := p.deliver(); applyStatus != 0 || promoteStatus != 0 {
		p.t.Fatalf("the site has no mistake, but apply exited with %d and promote with %d", applyStatus, promoteStatus)
	}
}

func (p *pipeline) write(m mistake) {
	if name := filepath.Join(p.checkout, m.file); m.isDeleted {
		p.must(os.Remove(name))
	} else {
		p.must(os.WriteFile(name, []byte(m.content), 0o600))
	}
}

// validMistake returns a random mistake that passes muster validate.
func (p *pipeline) validMistake(random *rand.Rand) mistake {
	defer p.transcript.Reset()
	for {
		m := randomMistake(random, p.files)
		p.write(m)
		_, status := p.muster("validate")
		p.git("reset", "--quiet", "--hard")
		if status == 0 && m.content != p.files[m.file] {
			return m
		}
	}
}

// applyAndRevert delivers a mistake and its revert, and fails the test unless everything is then as it was before.
func (p *pipeline) applyAndRevert(m mistake) (result string) {
	before := p.everything()
	p.write(m)
	p.commitAll(m.title)
	p.git("show", "--format=", "--unified=2")
	switch status, _ := p.deliver(); {
	case !maps.Equal(p.everything(), before):
		result = applied
	case status != 0:
		result = refused
	default:
		result = ineffective
	}

	p.git("revert", "--no-edit", "HEAD")
	p.mustDeliver()
	if text := p.everything().differences(before); text != "" {
		p.t.Fatalf("reverting %q has not brought everything back:%s", m.title, text)
	}

	return result
}

// everything returns an export with all hosts and secrets, and what each machine has.
func (p *pipeline) everything() snapshot {
	dirs := map[string]string{"export": p.t.TempDir()}
	p.mustRun("export", dirs["export"], "--with-secrets")
	all := snapshot{}
	for _, m := range p.machines {
		dirs[m.id] = m.path("")
		for _, kind := range []string{"packages", "services", "users", "groups"} {
			all[m.id+" "+kind] = p.recorded(m, kind)
		}
	}

	for title, dir := range dirs {
		for name, content := range p.readFiles(dir) {
			info, err := os.Stat(filepath.Join(dir, name))
			p.must(err)
			all[title+" "+name] = info.Mode().String() + "\n" + content
		}
	}

	return all
}

// recorded returns the resources of one type that a simulated machine has.
func (p *pipeline) recorded(m *machine, kind string) string {
	resources := object{}
	p.must(atomicfile.ReadJSON(filepath.Join(m.dir, "state", kind+".json"), &resources))
	text, err := yaml.Marshal(resources)
	p.must(err)
	return string(text)
}

// readFiles returns the files in a directory, without the records of Git and Muster.
func (p *pipeline) readFiles(dir string) snapshot {
	files := snapshot{}
	p.must(fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if name == ".git" || name == ".muster" {
			return fs.SkipDir
		}

		if err != nil || entry.IsDir() {
			return err
		}

		content, err := os.ReadFile(filepath.Join(dir, name))
		files[name] = string(content)
		return err
	}))

	return files
}
