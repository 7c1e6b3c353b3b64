//go:build lab

package machine

import (
	"cmp"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/muster-hq/muster/fsm/model/ordered"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/guest"
)

// trial is a file of testdata/library: what an application of the library must do on a guest. Its scripts run there
// with sh -e, and those that check something are repeated until they succeed.
type trial struct {
	OptIn       bool      `yaml:"optIn"` // the test runs only with MUSTER_LONG
	Packages    []string  // of Debian, which the guest can install
	Conflicting []string  // further packages, which cannot be installed together with those
	Prepare     string    // runs before the installation
	Settings    yaml.Node // of the host, before the installation
	Answers     string    // checks the installed application
	Steps       []trialStep
	Uninstalled string // checks what is left
}

// trialStep changes the machine or settings. $SSHKEY in a setting stands for the guest's /root/key.pub.
type trialStep struct {
	Run   string // runs first
	Drift string // damages the machine; the drift must be reported, and is then corrected
	// Set lists host settings to apply in order. $CERTIFICATE and $KEY stand for the certificate for localhost and its
	// key, from /root/certificate.pem.
	Set   yaml.Node
	Fails string // the last setting must fail with this text
	Check string // default: the last check, or Answers
}

// Each application is installed, answers, stays as it is in a second run, takes its steps, and is uninstalled.
func TestLibraryApplicationOnAGuest(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob("../../library/applications/*.yaml")
	if err != nil || len(files) == 0 {
		t.Fatalf("the library has no applications: %v", err)
	}

	for _, file := range files {
		name := strings.TrimSuffix(filepath.Base(file), ".yaml")
		t.Run(name, func(t *testing.T) {
			c := readTrial(t, name)
			if c.OptIn {
				testenv.RequireLong(t)
			}

			r := start(t)
			r.offerSets(c.Packages, c.Conflicting)
			r.sh(c.Prepare)
			text, err := os.ReadFile(file)
			r.must(err)
			r.muster("app", "create", "-f", r.local(name+".yaml", string(text)))
			r.setAll(c.Settings, "")
			r.muster("app", "install", name, host)
			r.passes(c.Answers)
			r.changesNothing()
			check := c.Answers
			for _, s := range c.Steps {
				check = cmp.Or(s.Check, check)
				r.take(s)
				r.passes(check)
			}

			r.changesNothing()
			r.muster("app", "uninstall", name, host)
			r.passes(c.Uninstalled)
		})
	}
}

func readTrial(t *testing.T, name string) (c trial) {
	t.Helper()
	f, err := os.Open("testdata/library/" + name + ".yaml")
	if err != nil {
		t.Fatal(err)
	}

	defer f.Close()

	d := yaml.NewDecoder(f)
	d.KnownFields(true)
	if err := d.Decode(&c); err != nil {
		t.Fatal(err)
	}

	drifts := false
	sets := false
	for _, s := range c.Steps {
		drifts = drifts || s.Drift != ""
		sets = sets || (!s.Set.IsZero() && s.Fails == "")
	}

	if !drifts || !sets || c.Answers == "" || c.Uninstalled == "" {
		t.Fatal("a trial needs answers, a step with drift, a step with set, and uninstalled")
	}

	return c
}

// offer makes packages of Debian the only ones that the guest can install.
func (r *rig) offer(packages ...string) {
	r.t.Helper()
	r.offerSets(packages)
}

// offerSets is offer for sets of packages that conflict with each other.
func (r *rig) offerSets(sets ...[]string) {
	r.t.Helper()
	repo := guest.NewRepo(r.t)
	for _, packages := range sets {
		if len(packages) > 0 {
			repo.Fetch(r.t, packages...)
		}
	}

	repo.Use(r.t, r.guest)

	// Syncing files and compiling Python's would take most of the time.
	r.sh("echo force-unsafe-io >/etc/dpkg/dpkg.cfg.d/test; dpkg-divert --no-rename /usr/bin/py3compile; " +
		"ln -sf true /usr/bin/py3compile; apt-get -q update")
}

func (r *rig) take(s trialStep) {
	r.t.Helper()
	r.sh(s.Run)
	if s.Drift != "" {
		r.sh(s.Drift)
		r.waitMuster([]string{"drift", "show", host}, "drifted")
		r.muster("drift", "reapply", host)
		r.waitDrift(0)
	}

	r.setAll(s.Set, s.Fails)
}

// setAll sets the settings of a mapping on the host, one after the other. Unless fails is empty, the last must fail
// with that text.
func (r *rig) setAll(settings yaml.Node, fails string) {
	r.t.Helper()
	for i := 0; i < len(settings.Content); i += 2 {
		text, err := yaml.Marshal(settings.Content[i+1])
		r.must(err)
		decoded, err := ordered.DecodeYAML(text)
		r.must(err)
		encoded, err := json.Marshal(decoded)
		r.must(err)
		value := string(encoded)
		if strings.Contains(value, "$CERTIFICATE") || strings.Contains(value, "$KEY") {
			value = r.certificate().Replace(value)
		}

		if strings.Contains(value, "$SSHKEY") {
			value = strings.ReplaceAll(value, "$SSHKEY", strings.TrimSpace(r.sh("cat /root/key.pub")))
		}

		args := []string{"setting", "set", settings.Content[i].Value, "--host", host, "--", value}
		if _, ok := decoded.(string); ok {
			r.must(json.Unmarshal([]byte(value), &args[len(args)-1]))
		}

		if fails != "" && i+2 == len(settings.Content) {
			r.contains(r.musterFails(args...), fails)
		} else {
			r.muster(args...)
		}
	}
}

// certificate gives the guest /root/certificate.pem, and returns what puts it and its key into JSON.
func (r *rig) certificate() *strings.Replacer {
	r.t.Helper()
	cert := filepath.Join(r.dir, "certificate.pem")
	key := filepath.Join(r.dir, "key.pem")
	if _, err := os.Stat(cert); err != nil {
		r.must(exec.Command("openssl", "req", "-x509", "-nodes", "-newkey", "ec", "-pkeyopt",
			"ec_paramgen_curve:P-256", "-subj", "/CN=localhost",
			"-addext", "subjectAltName=DNS:localhost", "-out", cert, "-keyout", key).Run())
		r.guest.Put(r.t, cert, "/root/certificate.pem", 0o644)
	}

	escaped := func(file string) string {
		text, err := os.ReadFile(file)
		r.must(err)
		return strings.ReplaceAll(string(text), "\n", `\n`)
	}

	return strings.NewReplacer("$CERTIFICATE", escaped(cert), "$KEY", escaped(key))
}

// passes is waitSh for what should already be true, or will be in a moment. It gives up sooner.
func (r *rig) passes(script string) {
	r.t.Helper()
	end := time.Now().Add(limit / 4)
	var failure error
	r.wait(script, func() error {
		_, failure = r.guest.Run("sh", "-exc", script)
		if time.Now().After(end) {
			return nil
		}

		return failure
	})

	r.must(failure)
}

// changesNothing applies everything again, and checks that no task changes the machine and that the host is in sync.
func (r *rig) changesNothing() {
	r.t.Helper()
	r.muster("host", "reapply", host)
	var changes []struct {
		Tasks []struct {
			Description string
			Changed     bool
		}
	}

	r.must(json.Unmarshal([]byte(r.muster("rollout", "list", "--host", host, "-o", "json")), &changes))
	for _, task := range changes[len(changes)-1].Tasks {
		if task.Changed {
			r.t.Errorf("a second run changed the machine: %s", task.Description)
		}
	}

	r.waitMuster([]string{"drift", "show", host}, "in-sync")
}
